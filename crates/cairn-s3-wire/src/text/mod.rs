//! Text encodings with S3's rules, built on libraries where one exists. None of these functions panics on any input.

pub mod base64;
pub mod date;
pub mod encoded_word;
pub mod hexadecimal;
pub mod latin1;
pub mod percent;
