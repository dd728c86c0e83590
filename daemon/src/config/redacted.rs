//! The settings without their secrets, which operators can view and compare between nodes.

use std::collections::BTreeMap;

use holdfast_placement::{PoolSpec, endpoint::authority_of};
use holdfast_preflight::NamedNode;

use super::{Config, Role, RootKeys, audit::WebhookSettings, openid};

/// The settings by their variable names. Secrets are left out.
#[must_use]
pub fn settings(config: &Config) -> BTreeMap<String, String> {
    let Config {
        role,
        listen,
        certs_dir,
        domains,
        region,
        arbiters,
        memory_bytes,
        requests,
        audit,
        allows_public,
        trusted_proxies,
        openid,
        ..
    } = config;
    let public =
        if *allows_public { super::public::acls_value(config.ignored_acls) } else { Some("off") };
    let (volumes, nodes) = match role {
        Role::Server { pools, .. } => {
            let all = pools.iter().flat_map(|pool| &pool.endpoints).map(ToString::to_string);
            (Some(all.collect::<Vec<_>>().join(" ")), None)
        }
        Role::Gateway { nodes } => (None, Some(nodes.join(" "))),
    };
    let pull = config.hub_upstream.as_ref().map(|upstream| &upstream.settings);
    let parity = config.parity_settings.first().and_then(|it| it.split_once('='));
    let all = [
        ("HOLDFAST_VOLUMES", volumes),
        ("HOLDFAST_PARITY", parity.map(|(_, value)| value.to_owned())),
        ("HOLDFAST_NODES", nodes),
        ("HOLDFAST_ADDRESS", Some(listen.to_string())),
        ("HOLDFAST_CERTS_DIR", certs_dir.as_ref().map(|dir| dir.display().to_string())),
        ("HOLDFAST_ALLOW_PLAIN_HTTP", config.allows_plain_http.then(|| "on".to_owned())),
        ("HOLDFAST_DOMAIN", (!domains.is_empty()).then(|| domains.join(","))),
        ("HOLDFAST_WEBSITE_DOMAIN", config.website_domain.as_ref().map(|it| it.as_str().into())),
        ("HOLDFAST_CORS_ALLOW_ORIGIN", config.cors_origins.as_ref().map(|all| all.join(","))),
        ("HOLDFAST_PROVISION_FILE", config.provision.file.as_ref().map(|(path, _)| path.clone())),
        ("HOLDFAST_REGION", region.clone()),
        ("HOLDFAST_HUB_BUCKET", config.hub_bucket.clone()),
        ("HOLDFAST_HUB_UPSTREAM", pull.map(|it| it.upstream.to_string())),
        ("HOLDFAST_HUB_ALLOW", pull.map(|it| it.allow.clone())),
        ("HOLDFAST_CACHE_MIN_FREE", config.cache_free_percent.map(|it| format!("{it}%"))),
        ("HOLDFAST_CACHE_NAME", config.cache_name.clone()),
        ("HOLDFAST_IMPORT_FROM", config.import_from.clone()),
        ("HOLDFAST_ARBITERS", arbiters.map(|count| count.to_string())),
        ("HOLDFAST_RUNTIMES", config.runtimes.map(|count| count.to_string())),
        ("HOLDFAST_MEMORY", memory_bytes.map(|bytes| bytes.to_string())),
        ("HOLDFAST_READ_CACHE", config.read_cache_bytes.map(|bytes| bytes.to_string())),
        ("HOLDFAST_REQUESTS", requests.map(|count| count.to_string())),
        ("HOLDFAST_AUDIT_FILE", audit.file.as_ref().map(|file| file.display().to_string())),
        ("HOLDFAST_AUDIT_WEBHOOK", audit.webhook.as_ref().map(WebhookSettings::place)),
        ("HOLDFAST_PUBLIC_ACCESS", public.map(str::to_owned)),
        (
            "HOLDFAST_TRUSTED_PROXIES",
            Some(trusted_proxies.to_string()).filter(|all| !all.is_empty()),
        ),
        ("HOLDFAST_STS_MAX_DURATION", config.sts_duration_max.map(|time| format!("{time:?}"))),
        ("HOLDFAST_STALE_UPLOADS_EXPIRY", config.uploads_expiry.map(|time| format!("{time:?}"))),
        ("HOLDFAST_MD5_ETAGS", (!config.has_md5_etags).then(|| "off".to_owned())),
        ("HOLDFAST_SCALE", (config.scale != 1).then(|| config.scale.to_string())),
    ];
    let all = all.into_iter().chain(config.console.redacted()).chain(config.kms.redacted());
    let all = all.chain(config.disk_cache.iter().flat_map(super::disk_cache::redacted));
    let all = all.chain(config.ldap.iter().flat_map(super::ldap::redacted));
    let all = all.filter_map(|(name, value)| Some((name.to_owned(), value?)));
    all.chain(openid::redacted(openid)).collect()
}

/// The secret values, which must never appear in a report.
#[must_use]
pub fn secrets(config: &Config, root: &RootKeys) -> Vec<String> {
    let token = config.audit.webhook.as_ref().and_then(|webhook| webhook.token.as_ref());
    let secrets =
        config.secret.iter().chain(&config.old_secret).chain(token).map(|secret| secret.0.clone());
    let of_clients = config.openid.iter().filter_map(|it| it.client_secret.as_ref());
    let secrets = secrets.chain(of_clients.map(|it| it.0.clone()));
    let secrets = secrets.chain(config.kms.secrets());
    let of_hub = config.hub_upstream.as_ref().and_then(|upstream| upstream.token.clone());
    let secrets = secrets.chain(of_hub.map(|token| token.0));
    let of_ldap = config.ldap.as_ref().and_then(|ldap| ldap.bind_password.clone());
    let secrets = secrets.chain(of_ldap.map(|password| password.0));
    let targets = config.event_targets.targets.iter();
    let of_targets = targets.flat_map(|(name, settings)| settings.secrets(name.kind));
    let secrets = secrets.chain(of_targets.map(str::to_owned));
    secrets.chain([root.password.clone()]).collect()
}

/// The nodes that the volumes name, with their drive directories.
#[must_use]
pub fn nodes(config: &Config) -> Vec<NamedNode> {
    let Role::Server { pools, .. } = &config.role else { return Vec::new() };
    let mut nodes: Vec<NamedNode> = Vec::new();
    for (url, drives) in pools.iter().flat_map(PoolSpec::by_node) {
        let here = format!("127.0.0.1:{}", config.listen.port);
        let directories = drives.iter().map(|drive| drive.path.clone()).collect();
        let named = NamedNode::at(url.map_or(&here, authority_of), directories);
        match nodes.iter_mut().find(|node| (&node.host, node.port) == (&named.host, named.port)) {
            Some(node) => node.folders.extend(named.folders),
            None => nodes.push(named),
        }
    }
    nodes
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;
    use crate::config::cli::Cli;

    /// Settings are reported by their variable names, and no secret is reported.
    #[test]
    fn settings_are_told_without_secrets() {
        let env = [
            ("HOLDFAST_ROOT_USER", "admin"),
            ("HOLDFAST_ROOT_PASSWORD", "12345678"),
            ("HOLDFAST_CLUSTER_SECRET", "0123456789abcdef"),
            ("HOLDFAST_CLUSTER_SECRET_OLD", "fedcba9876543210"),
            ("HOLDFAST_TRUSTED_PROXIES", "10.0.0.5"),
            ("HOLDFAST_DOMAIN", "s3.example"),
            ("HOLDFAST_AUDIT_WEBHOOK", "https://audit.example/sesame"),
            ("HOLDFAST_AUDIT_WEBHOOK_TOKEN", "open-sesame"),
            ("HOLDFAST_OPENID_CONFIG_URL", "https://idp.example/"),
            ("HOLDFAST_OPENID_CLIENT_ID", "store"),
            ("HOLDFAST_PUBLIC_ACCESS", "off"),
        ];
        let env = env.map(|(name, value)| (name.to_owned(), value.to_owned()));
        let volumes =
            ["holdfastd", "http://n{1...2}:9000/a{1...2}", "http://n{1...2}:9000/b{1...2}"];
        let cli = Cli::try_parse_from(volumes).expect("volumes");
        let config = Config::read(&cli, &env.into(), "/", &|_| false).expect("valid");
        let reported = settings(&config);
        assert_eq!(reported["HOLDFAST_DOMAIN"], "s3.example");
        assert_eq!(reported["HOLDFAST_OPENID_CLIENT_ID"], "store");
        assert_eq!(reported["HOLDFAST_PUBLIC_ACCESS"], "off");
        assert!(reported["HOLDFAST_VOLUMES"].contains("http://n2:9000/b2"), "{reported:?}");
        let root = config.root.clone().expect("set");
        let hidden = secrets(&config, &root);
        assert_eq!(hidden, ["0123456789abcdef", "fedcba9876543210", "open-sesame", "12345678"]);
        assert_eq!(reported["HOLDFAST_TRUSTED_PROXIES"], "10.0.0.5/32");
        assert_eq!(reported["HOLDFAST_AUDIT_WEBHOOK"], "https://audit.example");
        assert!(
            hidden.iter().all(|secret| !format!("{reported:?}").contains(secret)),
            "{reported:?}"
        );
        let nodes = nodes(&config);
        assert_eq!((nodes.len(), nodes[1].host.as_str(), nodes[1].folders.len()), (2, "n2", 4));
    }
}
