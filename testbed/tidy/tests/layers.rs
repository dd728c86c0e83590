//! The modules of each large crate are in one order, and none imports from a module above it.

use std::collections::BTreeMap;

use crate::{imports, is_test_file, product, report, sources};

/// The engine's top-level modules, from the top to the bottom.
const ENGINE_LAYERS: &str = "engine offline space_worker overview moves repair object multipart \
    replica bucket encryption feed set body drives key_refresh background seams task live_meta \
    latest knobs";

/// The gateway's top-level modules, from the top to the bottom.
const GATEWAY_LAYERS: &str = "service admin request ops response admission lifecycle inventory \
    cached_count sse config sts identity cors website xml convert extra_checksums body \
    post_form headers error idle_timeout context hub_bucket view local proxies query dates \
    ticket activity";

/// The top-level modules of `holdfast-node`.
const NODE_LAYERS: &str = "node_admin pools reconciler cluster node_sizes drives system failure";

/// The daemon's top-level modules. Only `main` can name the real machine, `linux`.
const DAEMON_LAYERS: &str = "main linux faults no_faults run server reports metrics cluster \
    salvage destinations events kms audit observe platform config system";

/// The imports that go upward, and the modules that have no place in `layers`.
fn upward_imports(layers: &str, files: &BTreeMap<String, String>) -> Vec<String> {
    let place = |name: &str| layers.split_whitespace().position(|layer| layer == name);
    let mut broken = Vec::new();
    for (here, used) in imports::uses(files).iter().filter(|(here, _)| !here.is_empty()) {
        let Some(own) = place(&here[0]) else {
            broken.push(format!("{} has no layer", here[0]));
            continue;
        };
        let above = used.iter().filter(|there| place(&there[0]).is_some_and(|at| at < own));
        broken.extend(above.map(|there| format!("{} -> {}", here.join("::"), there.join("::"))));
    }
    broken
}

/// The product code below `directory`, by relative path.
fn product_files(directory: &str) -> BTreeMap<String, String> {
    let within = |(name, text): (String, String)| {
        let file = name.strip_prefix(directory).filter(|_| !is_test_file(&name))?;
        Some((file.to_owned(), product(&text).to_owned()))
    };
    sources().into_iter().filter_map(within).collect()
}

#[test]
fn the_daemon_has_no_upward_imports() {
    let files = product_files("daemon/src/");
    report("against DAEMON_LAYERS", &upward_imports(DAEMON_LAYERS, &files));
}

#[test]
fn the_engine_has_no_upward_imports() {
    let files = product_files("crates/storage/engine/src/");
    report("against ENGINE_LAYERS", &upward_imports(ENGINE_LAYERS, &files));
}

#[test]
fn the_node_has_no_upward_imports() {
    let files = product_files("crates/operations/node/src/");
    report("against NODE_LAYERS", &upward_imports(NODE_LAYERS, &files));
}

#[test]
fn the_gateway_has_no_upward_imports() {
    let files = product_files("s3-gateway/src/");
    report("against GATEWAY_LAYERS", &upward_imports(GATEWAY_LAYERS, &files));
}

#[test]
fn an_upward_import_and_a_module_without_a_layer_are_found() {
    let files = [
        ("top/mod.rs", "mod leaf;\nuse crate::low::Thing;\n"),
        ("top/leaf.rs", ""),
        ("low.rs", "use crate::top::leaf::Other;\n"),
        ("new.rs", ""),
    ];
    let files = files.map(|(name, text)| (name.to_owned(), text.to_owned())).into();
    assert_eq!(upward_imports("top low", &files), ["low -> top::leaf", "new has no layer"]);
}
