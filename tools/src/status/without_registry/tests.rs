use super::*;

#[test]
fn gateway_urls_are_derived_for_the_host_of_each_registry_replica() {
    let replicas = "https://m1:9443,https://m2:9443, https://[::3]:9443";
    assert_eq!(
        gateway_urls("https://m1:8545", replicas),
        ["https://m1:8545", "https://m2:8545/", "https://[::3]:8545/"]
    );
    assert_eq!(
        gateway_urls("https://rpc.example", replicas),
        ["https://rpc.example"]
    );
    assert_eq!(
        gateway_urls("https://m1:8545", "https://m9:9443"),
        ["https://m1:8545"]
    );
}
