//! Feeds libFuzzer's inputs to the decoder that `AXOLOTL_DECODER` names, as `tests/every_decoder.rs` does with its own.
//!
//! With `AXOLOTL_CORPUS=DIRECTORY` it only seeds the corpora and prints the names of the decoders.
#![no_main]

use std::{env, fs, io, path::Path, process, sync::LazyLock};

use allocation_counter::measure;
use axolotl_decoders::{DECODERS, Decoder, find, max_memory};
use libfuzzer_sys::fuzz_target;

static DECODER: LazyLock<&Decoder> = LazyLock::new(|| {
    let name = env::var("AXOLOTL_DECODER").unwrap_or_default();
    find(&name)
        .unwrap_or_else(|| panic!("AXOLOTL_DECODER={name:?} is none of axolotl_decoders::DECODERS"))
});

/// Writes the samples of every decoder to `<directory>/<decoder>/<number>`.
fn seed(directory: &Path) -> io::Result<()> {
    for decoder in DECODERS {
        let corpus = directory.join(decoder.name);
        fs::create_dir_all(&corpus)?;
        for (number, sample) in (decoder.samples)().into_iter().enumerate() {
            fs::write(corpus.join(number.to_string()), sample)?;
        }
        println!("{}", decoder.name);
    }
    Ok(())
}

fuzz_target!(
    init: if let Some(directory) = env::var_os("AXOLOTL_CORPUS") {
        seed(directory.as_ref()).expect("the directory of corpora is writable");
        process::exit(0);
    },
    |input: &[u8]| {
        let taken = measure(|| assert_eq!(DECODER.check(input), Ok(()))).bytes_max;
        assert!(taken <= max_memory(input), "{taken} bytes of memory");
    }
);
