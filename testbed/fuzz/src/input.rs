//! An input is a list of fields. They have separators instead of lengths, so that the fuzzer can
//! insert and remove bytes freely.

const SEPARATOR: &[u8] = b"\n====\n";

/// The bytes before and after the first `separator`. Without one, all bytes come before.
pub(crate) fn split<'a>(bytes: &'a [u8], separator: &[u8]) -> (&'a [u8], &'a [u8]) {
    match memchr::memmem::find(bytes, separator) {
        Some(at) => (&bytes[..at], &bytes[at + separator.len()..]),
        None => (bytes, &[]),
    }
}

/// The first fields of an input. Missing ones are empty.
pub(crate) fn fields<const COUNT: usize>(mut input: &[u8]) -> [&[u8]; COUNT] {
    std::array::from_fn(|_| {
        let (field, rest) = split(input, SEPARATOR);
        input = rest;
        field
    })
}

pub(crate) fn join(fields: &[&[u8]]) -> Vec<u8> {
    fields.join(SEPARATOR)
}

/// The inputs in a file of the `seeds` directory, where `\r` stands for a carriage return.
pub(crate) fn text_seeds(file: &str) -> Vec<Vec<u8>> {
    file.trim_end().split("\n########\n").map(|seed| seed.replace("\\r", "\r").into()).collect()
}
