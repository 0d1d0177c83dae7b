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

fn in_both_byte_orders(text: &str) -> [Vec<u8>; 2] {
    [
        text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        text.encode_utf16().flat_map(u16::to_be_bytes).collect(),
    ]
}

#[test]
fn a_file_that_joins_utf_16_and_utf_8_is_refused() {
    let refusal = |parts: &[&[u8]]| {
        let error = read_from(parts.concat().as_slice(), 1_000).unwrap_err();
        error.to_string()
    };
    let expected =
        "the file starts as UTF-16, but line 2 may be in another encoding; save the file as UTF-8";

    for entry in [
        "-----BEGIN CERTIFICATE-----\nMIIB\n-----END CERTIFICATE-----",
        "shop secret-of-the-shop eth_",
        "\u{feff}RPC_TOKEN_FILE=tên",
    ] {
        // An odd number of bytes also garbles the UTF-16 that follows.
        for ending in ["\n", "\r\n"] {
            let line = format!("{entry}{ending}");
            let line = line.as_bytes();

            for utf_16 in in_both_byte_orders("\u{feff}a\r\n# b") {
                let (with_mark, without_mark) = (&utf_16[..], &utf_16[2..]);
                for error in [
                    refusal(&[with_mark, entry.as_bytes()]),
                    refusal(&[with_mark, line]),
                    refusal(&[with_mark, line, with_mark]),
                    refusal(&[with_mark, line, without_mark]),
                ] {
                    assert!(error.starts_with(expected), "{entry}: {error}");
                }
                for appended in [with_mark, without_mark] {
                    let error = refusal(&[line, appended]);
                    assert!(error.ends_with("save the file as UTF-8"), "{error}");
                }
            }
        }
    }
}

#[test]
fn utf_16_may_have_other_scripts_and_be_joined_with_utf_16() {
    let text = "# 上海, tiếng Việt 🦎\n\u{feff}a = 1\n# ключ";
    for bytes in in_both_byte_orders(&format!("\u{feff}{text}")) {
        assert_eq!(read_from(&bytes[..], 100).unwrap(), text);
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
