//! The OpenAPI document that is checked in is the one that is served.

#[test]
fn the_checked_in_openapi_document_matches_the_generated_one() {
    let path = "../docs/openapi.json";
    let served = axolotl_registry::openapi::text();
    if std::env::var_os("AXOLOTL_UPDATE_DOCS").is_some() {
        std::fs::write(path, &served).unwrap();
    }
    let checked_in = std::fs::read_to_string(path).unwrap_or_default();
    let differs = checked_in
        .lines()
        .zip(served.lines())
        .position(|(one, two)| one != two);
    assert!(
        checked_in == served,
        "docs/openapi.json is not what the handlers say (first difference in line {:?}); write it \
         with `axolotl registry openapi > docs/openapi.json`",
        differs.map(|line| line + 1)
    );
}
