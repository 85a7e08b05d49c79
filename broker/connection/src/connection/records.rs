//! Finds the records in the body of a pull or pop response.

use bytes::Bytes;

/// Returns one slice for each record. Only a record that spans several `slices` is copied.
pub fn split_records(slices: Vec<Bytes>) -> Vec<Bytes> {
    let declared_len = |bytes: &[u8]| bytes.first_chunk().map(|size| u32::from_be_bytes(*size) as usize);
    let (mut records, mut rest) = (Vec::with_capacity(slices.len()), Bytes::new());
    for slice in slices {
        rest = if rest.is_empty() { slice } else { [rest, slice].concat().into() };
        while let Some(len) = declared_len(&rest).filter(|len| (1..=rest.len()).contains(len)) {
            records.push(rest.split_to(len));
        }
    }
    // An incomplete record is kept, so that decoding it reports the damage.
    records.extend(Some(rest).filter(|rest| !rest.is_empty()));
    records
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::connection::answer_budget::copied_bytes;

    fn record(len: u32) -> Bytes {
        [&len.to_be_bytes()[..], &vec![len as u8; len as usize - 4]].concat().into()
    }

    /// A forwarded response has all records in one slice, and a redelivered record spans two.
    #[test]
    fn records_are_found_however_the_body_is_sliced() {
        let all = [record(30), record(22)];
        let body = Bytes::from(all.concat());
        for at in 0..=body.len() {
            assert_eq!(split_records(vec![body.slice(..at), body.slice(at..)]), all, "cut at {at}");
        }
    }

    #[test]
    fn a_damaged_record_is_kept() {
        for damaged in [record(30).slice(..10), Bytes::from_static(&[0; 100])] {
            assert_eq!(split_records(vec![damaged.clone()]), [damaged]);
        }
    }

    /// The budget of responses would otherwise miss the records that were read from the disk.
    #[test]
    fn a_copied_record_still_counts_as_a_copy() {
        let records = split_records(vec![record(30), record(22)]);
        assert_eq!(records.iter().map(copied_bytes).sum::<usize>(), 52);
    }
}
