//! Decodes HPACK's Huffman code.
//!
//! The code is canonical: its codes count upwards in the order of their lengths, and then of their
//! symbols. The lengths alone therefore define it.

/// The length in bits of each symbol's code, from appendix B of RFC 7541.
#[rustfmt::skip]
const CODE_BITS: [u8; SYMBOLS] = [
    13, 23, 28, 28, 28, 28, 28, 28, 28, 24, 30, 28, 28, 30, 28, 28,
    28, 28, 28, 28, 28, 28, 30, 28, 28, 28, 28, 28, 28, 28, 28, 28,
     6, 10, 10, 12, 13,  6,  8, 11, 10, 10,  8, 11,  8,  6,  6,  6,
     5,  5,  5,  6,  6,  6,  6,  6,  6,  6,  7,  8, 15,  6, 12, 10,
    13,  6,  7,  7,  7,  7,  7,  7,  7,  7,  7,  7,  7,  7,  7,  7,
     7,  7,  7,  7,  7,  7,  7,  7,  8,  7,  8, 13, 19, 13, 14,  6,
    15,  5,  6,  5,  6,  5,  6,  6,  6,  5,  7,  7,  6,  6,  6,  5,
     6,  7,  6,  5,  5,  6,  7,  7,  7,  7,  7, 15, 11, 14, 13, 28,
    20, 22, 20, 20, 22, 22, 22, 23, 22, 23, 23, 23, 23, 23, 24, 23,
    24, 24, 22, 23, 24, 23, 23, 23, 23, 21, 22, 23, 22, 23, 23, 24,
    22, 21, 20, 22, 22, 23, 23, 21, 23, 22, 22, 24, 21, 22, 23, 23,
    21, 21, 22, 21, 23, 22, 23, 23, 20, 22, 22, 22, 23, 22, 22, 23,
    26, 26, 20, 19, 22, 23, 22, 25, 26, 26, 26, 27, 27, 26, 24, 25,
    19, 21, 26, 27, 27, 26, 27, 24, 21, 21, 26, 26, 28, 27, 27, 27,
    20, 24, 20, 21, 22, 21, 21, 23, 22, 22, 25, 25, 24, 24, 26, 23,
    26, 27, 26, 26, 27, 27, 27, 27, 27, 28, 27, 27, 27, 27, 27, 26,
    30,
];

/// Number of symbols: all bytes, and a last symbol that no string may contain.
const SYMBOLS: usize = 257;

const CODE_BITS_MAX: usize = 30;

static TABLES: Tables = Tables::new();

struct Tables {
    /// For the next eight bits of input: the symbol and the length of its code. The length is 0 if
    /// the code is longer. Letters, digits and the usual punctuation have such short codes.
    short: [(u8, u8); 256],
    /// For each length: the first code, the number of codes, and the first code's index in
    /// `symbols`.
    lengths: [(u32, u32, u32); CODE_BITS_MAX + 1],
    /// The symbols in the order of their codes.
    symbols: [u16; SYMBOLS],
}

impl Tables {
    const fn new() -> Self {
        let mut tables = Self { short: [(0, 0); 256], lengths: [(0, 0, 0); CODE_BITS_MAX + 1], symbols: [0; SYMBOLS] };
        let (mut bits, mut code, mut index) = (1, 0, 0);
        while bits <= CODE_BITS_MAX {
            code <<= 1;
            tables.lengths[bits] = (code as u32, 0, index as u32);
            let mut symbol = 0;
            while symbol < SYMBOLS {
                if CODE_BITS[symbol] as usize == bits {
                    tables.symbols[index] = symbol as u16;
                    tables.lengths[bits].1 += 1;
                    let mut suffix = 0;
                    while bits <= 8 && suffix < 1 << (8 - bits) {
                        tables.short[(code << (8 - bits)) + suffix] = (symbol as u8, bits as u8);
                        suffix += 1;
                    }
                    (code, index) = (code + 1, index + 1);
                }
                symbol += 1;
            }
            bits += 1;
        }
        assert!(code == 1 << CODE_BITS_MAX, "every sequence of bits must begin with exactly one code");
        tables
    }

    /// Returns the symbol whose code is at the top of `input`, and the length of that code.
    fn symbol(&self, input: u64) -> (u16, u32) {
        if let (symbol, bits @ 1..) = self.short[(input >> 56) as usize] {
            return (symbol.into(), bits.into());
        }
        let long = (9..=CODE_BITS_MAX).find_map(|bits| {
            let (first, count, index) = self.lengths[bits];
            let rank = (input >> (64 - bits)) as u32 - first;
            (rank < count).then(|| (self.symbols[(index + rank) as usize], bits as u32))
        });
        long.expect("the code is complete")
    }
}

/// Appends the decoded string to `out`. Returns `None` if the string is malformed.
pub(super) fn decode(mut coded: &[u8], out: &mut Vec<u8>) -> Option<()> {
    // The next `bits` bits of the string are at the top of `input`.
    let (mut input, mut bits) = (0_u64, 0_u32);
    loop {
        if bits < 32 {
            while bits <= 56
                && let Some(byte) = coded.split_off_first()
            {
                input |= u64::from(*byte) << (56 - bits);
                bits += 8;
            }
        }
        let (symbol, code_bits) = TABLES.symbol(input);
        if code_bits > bits {
            // Up to seven one-bits pad the last byte.
            return (bits < 8 && input.leading_ones() == bits).then_some(());
        }
        out.push(u8::try_from(symbol).ok()?);
        (input, bits) = (input << code_bits, bits - code_bits);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decoded(coded: &[u8]) -> Option<Vec<u8>> {
        let mut out = Vec::new();
        decode(coded, &mut out).map(|()| out)
    }

    #[test]
    fn only_up_to_seven_one_bits_may_follow_the_last_code() {
        // The code of "0" is five zero-bits.
        assert_eq!((decoded(&[]), decoded(&[0x07])), (Some(Vec::new()), Some(b"0".to_vec())));
        for malformed in [&[0x06][..], &[0x07, 0xff], &[0xff], &[0xff, 0xff, 0xff, 0xff]] {
            assert_eq!(decoded(malformed), None, "{malformed:x?}");
        }
    }
}
