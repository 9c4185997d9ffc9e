#![no_main]

/// Writes the generated seeds to the folder `$WEFT_FUZZ_CORPUS`, before libFuzzer reads it.
fn write_seeds() {
    let Ok(corpus) = std::env::var("WEFT_FUZZ_CORPUS") else { return };
    for (number, seed) in weft_proxy_lite::fuzz::certificate_path_seeds().iter().enumerate() {
        std::fs::write(format!("{corpus}/seed-{number}"), seed).expect("the corpus should be writable");
    }
}

libfuzzer_sys::fuzz_target!(init: write_seeds(), |bytes: &[u8]| {
    weft_proxy_lite::fuzz::certificate_path(bytes);
});
