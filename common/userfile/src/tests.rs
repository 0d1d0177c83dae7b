use std::time::Duration;

use super::*;

#[test]
fn text_reads_the_same_in_utf_8_or_utf_16_with_any_line_ending_or_byte_order_mark() {
    let clean = "b = 2\ntên = 1\n";
    let windows = format!("\u{feff}{}", clean.replace('\n', "\r\n"));
    let units = || windows.encode_utf16();
    for bytes in [
        clean.as_bytes().to_vec(),
        clean.replace('\n', "\r").into_bytes(),
        windows.as_bytes().to_vec(),
        units().flat_map(u16::to_le_bytes).collect(),
        units().flat_map(u16::to_be_bytes).collect(),
    ] {
        assert_eq!(read_from(&bytes[..], 100).unwrap(), clean, "{bytes:x?}");
    }
    for short in ["", "a", "ab"] {
        assert_eq!(read_from(short.as_bytes(), 100).unwrap(), short);
    }
}

#[test]
fn a_password_without_a_byte_order_mark_is_read_unchanged() {
    let password = "a\0b\0";
    let read = io::read_to_string(decoded(password.as_bytes()));
    assert_eq!(read.unwrap(), password);
}

#[test]
fn utf_16_without_its_mark_is_refused() {
    for bytes in [b"a\0b\0", b"\0a\0b"] {
        let error = read_from(&bytes[..], 100).unwrap_err().to_string();
        assert_eq!(error, "line 1 is not UTF-8; save the file as UTF-8");
    }
}

#[test]
fn other_encodings_and_large_files_are_refused() {
    for bytes in [&b"a\nt\xean"[..], b"\xef\xbb\xbfa\nt\xean", b"a\nb\0c\0"] {
        let error = read_from(bytes, 100).unwrap_err().to_string();
        assert!(error.starts_with("line 2 is not UTF-8"), "{error}");
    }
    let file = tempfile::NamedTempFile::new().unwrap();
    file.as_file().set_len(1 << 40).unwrap();
    for path in [file.path(), Path::new("/dev/zero")] {
        let error = read_up_to(path, 100).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::FileTooLarge);
    }
    assert!(read_from(&[b'a'; 100][..], 100).is_ok());
}

#[test]
fn duration_units_and_hex_prefixes_may_be_upper_case_and_malformed_values_are_refused() {
    assert_eq!(value::duration("250MS"), Ok(Duration::from_millis(250)));
    assert_eq!(value::duration(" 2H\r"), Ok(Duration::from_secs(7_200)));
    assert_eq!(value::duration("30MIN"), Ok(Duration::from_mins(30)));
    for ambiguous in ["30M", "30 M", "1h30M", "1H 30M", "1M 5s"] {
        assert!(value::duration(ambiguous).is_err(), "{ambiguous}");
    }
    assert!(value::duration("5").is_err());
    for text in ["4242", "0x1092", "0X1092"] {
        assert_eq!(value::number(text), Ok(4242));
    }
    for text in ["", "0x", "0x+1", "1e3", "-1", "0x10000000000000000"] {
        assert!(value::number(text).is_err(), "{text}");
    }
}
