//! Holds `docs/openapi.json` equal to the types and the table of routes.

#[test]
fn the_checked_in_document_is_what_the_types_say() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/openapi.json");
    expect_test::expect_file![path].assert_eq(&etcd_api::openapi::text());
}
