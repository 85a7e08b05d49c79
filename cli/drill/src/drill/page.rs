//! `--report FILE`: writes a drill's results as a self-contained HTML page.

use std::fmt::Write;
use std::path::Path;

use anyhow::{Context, Result};

use super::report::{Report, STEP_NS};

/// Size of a chart, in SVG units.
const WIDTH: f64 = 960.0;
const HEIGHT: f64 = 160.0;

/// Colours for the broker names, chosen to stay distinct with red-green colour blindness.
const COLOURS: [&str; 6] = ["#0072b2", "#e69f00", "#009e73", "#cc79a7", "#56b4e9", "#d55e00"];

const STYLE: &str = "body{font:15px/1.45 system-ui,sans-serif;margin:2em auto;max-width:62em;padding:0 1em;color:#222}\
    h2{margin-top:2em}td{padding:.1em 1em .1em 0;vertical-align:top}td:first-child{color:#555}\
    .green{color:#00704f}.red{color:#b3261e}pre{background:#f6f6f6;padding:1em;overflow:auto}svg{width:100%;background:#fafafa}\
    @media(prefers-color-scheme:dark){body{background:#181818;color:#ddd}td:first-child{color:#aaa}pre,svg{background:#222}}";

/// Writes the results of `drills` to `path` as HTML. Does nothing without a path.
pub(crate) fn write_page(path: Option<&Path>, drills: &[(String, Result<Report>)]) -> Result<()> {
    let Some(path) = path else { return Ok(()) };
    std::fs::write(path, page(drills)).with_context(|| format!("cannot write {}", path.display()))
}

fn page(drills: &[(String, Result<Report>)]) -> String {
    let mut text = format!(
        "<!doctype html><html lang=\"en\"><meta charset=\"utf-8\"><meta name=\"viewport\" content=\"width=device-width\">\
         <title>LedgerMQ drills</title><style>{STYLE}</style><h1>LedgerMQ drills</h1>"
    );
    for (name, report) in drills {
        let report = match report {
            Ok(report) => report,
            Err(error) => {
                let (name, error) = (escaped(name), escaped(&format!("{error:#}")));
                let _ = write!(text, "<h2>{name} <span class=\"red\">red</span></h2><pre>{error}</pre>");
                continue;
            }
        };
        let (class, verdict) = if report.green() { ("green", "green") } else { ("red", "red") };
        let _ = write!(text, "<h2>{} <span class=\"{class}\">{verdict}</span></h2><table>", escaped(name));
        for (label, value) in report.rows() {
            let _ = write!(text, "<tr><td>{}<td>{}", escaped(&label), escaped(&value));
        }
        text.push_str("</table>");
        text.push_str(&curves(report));
        let examples = report.examples();
        if !examples.is_empty() {
            let _ = write!(text, "<h3>Broken promises</h3><pre>{}</pre>", escaped(&examples.join("\n")));
        }
        let moments: Vec<String> = report.timeline.iter().map(ToString::to_string).collect();
        let _ = write!(text, "<h3>What happened when</h3><pre>{}</pre>", escaped(&moments.join("\n")));
    }
    text.push_str("</html>\n");
    text
}

/// Draws an SVG chart of each broker name's acknowledgements per second, with a vertical line for
/// each fault.
fn curves(report: &Report) -> String {
    let steps = report.curves.values().map(Vec::len).max().unwrap_or(0).max(2);
    let top = report.curves.values().flatten().copied().max().unwrap_or(0).max(1);
    let x = |step: f64| step * WIDTH / (steps - 1) as f64;
    let mut text =
        format!("<svg viewBox=\"0 0 {WIDTH} {}\" role=\"img\"><title>Acknowledgements</title>", HEIGHT + 24.0);
    for strike in &report.silences {
        let at = x(strike.at_ns as f64 / STEP_NS as f64);
        let _ = write!(
            text,
            "<line x1=\"{at:.1}\" x2=\"{at:.1}\" y1=\"0\" y2=\"{HEIGHT}\" stroke=\"#b3261e\" \
             stroke-dasharray=\"4\"><title>{}</title></line>",
            escaped(strike.action.words())
        );
    }
    for ((name, curve), colour) in report.curves.iter().zip(COLOURS.iter().cycle()) {
        let y = |count: u32| HEIGHT - f64::from(count) * (HEIGHT - 10.0) / f64::from(top);
        let points = (0..steps).map(|step| (x(step as f64), y(curve.get(step).copied().unwrap_or(0))));
        let points: Vec<String> = points.map(|(x, y)| format!("{x:.1},{y:.1}")).collect();
        let _ = write!(
            text,
            "<polyline fill=\"none\" stroke=\"{colour}\" stroke-width=\"1.5\" \
             points=\"{}\"><title>{}</title></polyline>",
            points.join(" "),
            escaped(name)
        );
    }
    let mut left = 0.0;
    for ((name, _), colour) in report.curves.iter().zip(COLOURS.iter().cycle()) {
        let _ = write!(
            text,
            "<text x=\"{left}\" y=\"{}\" fill=\"{colour}\" font-size=\"13\">{}</text>",
            HEIGHT + 18.0,
            escaped(name)
        );
        left += 9.0 * name.chars().count() as f64 + 16.0;
    }
    let per_second = f64::from(top) * 1e9 / STEP_NS as f64;
    let seconds = steps as f64 * STEP_NS as f64 / 1e9;
    let _ = write!(
        text,
        "<text x=\"{WIDTH}\" y=\"{}\" text-anchor=\"end\" fill=\"#888\" font-size=\"13\">up to {per_second:.0} acknowledgements a \
         second, over {seconds:.0} s</text></svg>",
        HEIGHT + 18.0
    );
    text
}

fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}

#[cfg(test)]
mod tests {
    use super::super::history::Event;
    use super::super::verifier::verify;
    use super::*;

    /// A drill's HTML report must load nothing from the network, and must escape text that comes
    /// from brokers.
    #[test]
    fn the_page_stands_alone_and_words_stay_words() {
        let name = "<script>".to_owned();
        let begin =
            Event::Begin { run: 1, topic: "t".into(), queues: 1, keys: 1, messages: 1, brokers: vec![name.clone()] };
        let invoke = Event::Invoke { run: 1, at_ns: 1, key: 0, seq: 0, attempt: 0, queue: 0 };
        let msg_id = String::new();
        let ok = Event::Ok { run: 1, at_ns: 5, key: 0, seq: 0, attempt: 0, queue: 0, queue_offset: 0, msg_id };
        let events = [begin, invoke, ok];
        let report = Report::new(verify(&events, &[], &[]), &events, &[]);
        let text = page(&[(name.clone(), Ok(report)), ("kill".into(), Err(anyhow::anyhow!("{name} is down")))]);
        assert!(!text.contains("<script>") && text.contains("&lt;script&gt; is down</pre>"));
        assert!(!text.contains("http"), "nothing is fetched");
        assert!(text.contains("class=\"red\"") && text.contains("lost: key 0 seq 0") && text.contains("<polyline"));
    }
}
