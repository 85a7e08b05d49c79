//! Cuts a response into buffers while it arrives, so that each byte is copied once.
//!
//! Slices of one large buffer would need no fewer copies, because the response arrives in chunks.
//! Each slice would also keep the whole response in memory.

use std::ops::Range;

use bytes::Bytes;
use futures_util::{Stream, StreamExt, TryStreamExt, stream};
use object_store::{GetResult, GetResultPayload, Result};

/// Returns one buffer for each of the adjacent `ranges` that `response` covers.
pub(super) async fn into_ranges(response: GetResult, ranges: Vec<Range<u64>>) -> Result<Vec<Bytes>> {
    let chunks = match response.payload {
        // A file's own stream would visit a blocking thread for every 8 KiB.
        GetResultPayload::File(..) => stream::once(response.bytes()).boxed(),
        GetResultPayload::Stream(chunks) => chunks,
    };
    fill(chunks, ranges).await
}

async fn fill(chunks: impl Stream<Item = Result<Bytes>> + Unpin, ranges: Vec<Range<u64>>) -> Result<Vec<Bytes>> {
    let (mut chunks, mut chunk, mut buffers) = (chunks.fuse(), Bytes::new(), Vec::with_capacity(ranges.len()));
    for range in ranges {
        let len = range.end.saturating_sub(range.start) as usize;
        let mut buffer = Vec::with_capacity(len);
        while buffer.len() < len {
            if chunk.is_empty() {
                // The HTTP client reuses its buffer only if no chunk points into it.
                drop(std::mem::take(&mut chunk));
                let Some(next) = chunks.try_next().await? else { break };
                chunk = next;
            }
            buffer.extend_from_slice(&chunk.split_to(chunk.len().min(len - buffer.len())));
        }
        buffers.push(buffer.into());
    }
    Ok(buffers)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ranges() -> Vec<Range<u64>> {
        vec![10..12, 12..13, 13..18]
    }

    #[tokio::test]
    async fn the_buffers_do_not_depend_on_the_chunks() {
        for (body, expected) in [("abcdefgh", ["ab", "c", "defgh"]), ("abcd", ["ab", "c", "d"]), ("a", ["a", "", ""])] {
            for size in 1..=body.len() {
                let chunks = body.as_bytes().chunks(size).flat_map(|chunk| [Bytes::new(), Bytes::from(chunk)]);
                assert_eq!(fill(stream::iter(chunks.map(Ok)), ranges()).await.unwrap(), expected, "chunks of {size}");
            }
        }
    }

    /// Short buffers would be reported as a damaged pack.
    #[tokio::test]
    async fn a_broken_response_is_an_error() {
        let broken = object_store::Error::Generic { store: "test", source: "connection reset".into() };
        assert!(fill(stream::iter([Ok(Bytes::from("abcd")), Err(broken)]), ranges()).await.is_err());
    }
}
