//! Cuts a list of series down to `limits.metric_series_max`.

/// Keeps the `max` entries with the highest rank, and returns the number of the others. A rank
/// includes the entry's names, so that equal values give the same choice at every scrape.
pub(super) fn keep_highest<T, R: Ord>(list: &mut Vec<T>, max: usize, rank: impl Fn(&T) -> R) -> usize {
    let omitted = list.len().saturating_sub(max);
    if omitted > 0 {
        list.select_nth_unstable_by(max, |a, b| rank(b).cmp(&rank(a)));
        list.truncate(max);
    }
    omitted
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A full list must keep its highest values, so that an alert on the worst lag never misses it.
    #[test]
    fn a_list_keeps_its_highest_values() {
        for (max, kept, omitted) in [(0, vec![], 4), (2, vec![7, 9], 2), (4, vec![1, 3, 7, 9], 0)] {
            let mut list = vec![3, 9, 1, 7];
            assert_eq!(keep_highest(&mut list, max, |it| *it), omitted);
            list.sort_unstable();
            assert_eq!(list, kept);
        }
    }
}
