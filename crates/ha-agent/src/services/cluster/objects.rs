//! The addresses in the endpoints of the Service `kubernetes`.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use formats::kubernetes::{Collection, ObjectKey};
use k8s_openapi::api::core::v1::Endpoints;
use k8s_openapi::api::discovery::v1::EndpointSlice;

/// Returns the key of the Service's EndpointSlice.
pub(crate) fn api_slice() -> ObjectKey {
    Collection::within::<EndpointSlice>("default").object("kubernetes")
}

/// Returns the key of the Service's Endpoints.
pub(super) fn api_endpoints() -> ObjectKey {
    Collection::within::<Endpoints>("default").object("kubernetes")
}

pub(crate) fn hosts_in(slice: &EndpointSlice) -> impl Iterator<Item = IpAddr> {
    slice.endpoints.iter().flat_map(|it| &it.addresses).filter_map(|it| it.parse().ok())
}

pub(super) fn slice_addresses(slice: &EndpointSlice) -> BTreeSet<SocketAddr> {
    let ports = || slice.ports.iter().flatten().filter_map(|it| it.port?.try_into().ok());
    hosts_in(slice).flat_map(|host| ports().map(move |port| SocketAddr::new(host, port))).collect()
}

pub(super) fn endpoint_addresses(endpoints: &Endpoints) -> BTreeSet<SocketAddr> {
    let mut all = BTreeSet::new();
    for subset in endpoints.subsets.iter().flatten() {
        for host in subset.addresses.iter().flatten().filter_map(|it| it.ip.parse().ok()) {
            let ports = subset.ports.iter().flatten().filter_map(|it| it.port.try_into().ok());
            all.extend(ports.map(|port| SocketAddr::new(host, port)));
        }
    }
    all
}
