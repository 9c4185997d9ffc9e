#![no_main]

/// Writes the generated seeds to the corpus, which is the first argument, before libFuzzer reads it.
fn write_seeds() {
    let corpus = std::env::args().nth(1).unwrap_or_default();
    if !std::path::Path::new(&corpus).is_dir() {
        return;
    }

    for (number, seed) in weft_proxy_lite::fuzz::certificate_path_seeds().iter().enumerate() {
        std::fs::write(format!("{corpus}/seed-{number}"), seed).expect("the corpus should be writable");
    }
}

libfuzzer_sys::fuzz_target!(init: write_seeds(), |bytes: &[u8]| {
    weft_proxy_lite::fuzz::certificate_path(bytes);
});
