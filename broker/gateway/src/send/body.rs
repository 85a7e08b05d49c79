//! The body of a gRPC producer's message: verifies its digest, and converts its compression.
//!
//! Official producers send neither a digest nor a compressed body, but the protocol allows both.

use std::io::{self, Read};

use bytes::Bytes;
use crc_fast::CrcAlgorithm;
use flate2::Compression;
use flate2::bufread::{MultiGzDecoder, ZlibDecoder};
use flate2::write::ZlibEncoder;
use ledgermq_grpc::pb::{self, Code, DigestType};
use md5::{Digest, Md5};
use ring::digest::SHA1_FOR_LEGACY_USE_ONLY;
use tokio::sync::Semaphore;

use crate::failure::Failure;

/// The first two bytes of the gzip format.
const GZIP_MAGIC: [u8; 2] = [0x1F, 0x8B];

/// Permits to convert bodies on a blocking thread. A small body can cost much processor time.
static CONVERTERS: Semaphore = Semaphore::const_new(2);

/// Verifies a body's digest, if the producer has sent a digest.
pub(super) fn check_digest(digest: Option<&pb::Digest>, body: &[u8]) -> Result<(), Failure> {
    let Some(digest) = digest.filter(|digest| !digest.checksum.is_empty()) else { return Ok(()) };
    let text = &digest.checksum;
    let is_hex_of = |bytes: &[u8]| {
        text.eq_ignore_ascii_case(&bytes.iter().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().concat())
    };
    let is_right = match digest.r#type() {
        DigestType::Md5 => is_hex_of(&Md5::digest(body)),
        DigestType::Sha1 => is_hex_of(ring::digest::digest(&SHA1_FOR_LEGACY_USE_ONLY, body).as_ref()),
        DigestType::Crc32 => {
            let crc = crc_fast::checksum(CrcAlgorithm::Crc32IsoHdlc, body);
            // The Node client writes a CRC in decimal, and the other clients in hex.
            [16, 10].into_iter().any(|radix| u64::from_str_radix(text, radix) == Ok(crc))
        }
        DigestType::Unspecified => true,
    };
    if is_right { Ok(()) } else { Err(Failure::new(Code::MessageCorrupted, "the body does not match body_digest")) }
}

/// Converts bodies that are marked as GZIP to zlib, because Remoting consumers cannot read gzip.
/// All bodies together may expand to at most `bytes_max`.
pub(super) async fn to_zlib(bodies: Vec<Bytes>, bytes_max: u64) -> Result<Vec<Bytes>, Failure> {
    let permit = CONVERTERS.acquire().await.expect("the semaphore is never closed");
    let converting = tokio::task::spawn_blocking(move || {
        let (_permit, mut bytes_left) = (permit, bytes_max);
        bodies.iter().map(|body| convert(body, &mut bytes_left)).collect()
    });
    converting.await.map_err(|error| Failure::internal(format!("a compressed body was not converted: {error}")))?
}

/// Converts one body, and subtracts its decompressed size from `bytes_left`. Some producers mark a
/// zlib body as GZIP, so that format is accepted too.
fn convert(body: &[u8], bytes_left: &mut u64) -> Result<Bytes, Failure> {
    let decoder: Box<dyn Read> = if body.starts_with(&GZIP_MAGIC) {
        Box::new(MultiGzDecoder::new(body))
    } else {
        Box::new(ZlibDecoder::new(body))
    };
    let corrupted =
        |error| Failure::new(Code::MessageCorrupted, format!("the body is marked as GZIP, but is damaged: {error}"));
    let mut encoder = ZlibEncoder::new(Vec::new(), Compression::default());
    let bytes = io::copy(&mut decoder.take(*bytes_left + 1), &mut encoder).map_err(corrupted)?;
    let too_large = || Failure::new(Code::MessageBodyTooLarge, "the decompressed body exceeds message_max_bytes");
    *bytes_left = bytes_left.checked_sub(bytes).ok_or_else(too_large)?;
    if bytes == 0 {
        return Err(Failure::new(Code::MessageBodyEmpty, "message body cannot be empty"));
    }
    Ok(encoder.finish().map_err(corrupted)?.into())
}

#[cfg(test)]
mod tests {
    use flate2::read::GzEncoder;

    use super::*;

    fn gzip(plain: &[u8]) -> Bytes {
        let mut packed = Vec::new();
        GzEncoder::new(plain, Compression::fast()).read_to_end(&mut packed).unwrap();
        packed.into()
    }

    /// A correct body digest must be accepted in every client's notation, and a wrong digest must
    /// be refused in all of them.
    #[test]
    fn digests_are_verified() {
        for (kind, checksum) in [
            (DigestType::Md5, "900150983CD24FB0D6963F7D28E17F72"),
            (DigestType::Sha1, "a9993e364706816aba3e25717850c26c9cd0d89d"),
            (DigestType::Crc32, "352441C2"),
            (DigestType::Crc32, "891568578"),
        ] {
            let digest = pb::Digest { r#type: kind.into(), checksum: checksum.into() };
            assert_eq!(check_digest(Some(&digest), b"abc"), Ok(()), "{checksum}");
            assert_eq!(check_digest(Some(&digest), b"abd").unwrap_err().code, Code::MessageCorrupted);
        }
    }

    /// A compressed body that cannot be decompressed must be refused. Once stored, it would block
    /// its queue.
    #[tokio::test]
    async fn only_sound_bodies_of_limited_size_are_converted() {
        let zlib = to_zlib(vec![gzip(&[7; 1_000])], 1_000).await.unwrap();
        let mut plain = Vec::new();
        ZlibDecoder::new(&zlib[0][..]).read_to_end(&mut plain).unwrap();
        assert_eq!(plain, [7; 1_000]);
        assert_eq!(to_zlib(zlib.clone(), 1_000).await, Ok(zlib));
        for (bodies, code) in [
            (vec![gzip(&[7; 600]), gzip(&[7; 401])], Code::MessageBodyTooLarge),
            (vec![gzip(b"")], Code::MessageBodyEmpty),
            (vec![gzip(b"some text").slice(..15)], Code::MessageCorrupted),
            (vec!["plain".into()], Code::MessageCorrupted),
        ] {
            assert_eq!(to_zlib(bodies, 1_000).await.unwrap_err().code, code);
        }
    }
}
