use super::*;

fn settle(variables: &[(&str, &str)]) -> Result<Environment, FatalError> {
    let owned = variables.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
    let read = |path: &str| match path {
        "/run/secrets/settings" => Ok("HOLDFAST_ROOT_PASSWORD=long enough".to_owned()),
        "/run/secrets/password" => Ok("\u{feff}long enough\r\n".to_owned()),
        _ => Err(io::Error::from(io::ErrorKind::NotFound)),
    };
    Environment::settle(owned.collect(), |setting| setting != "NODES", read)
}

/// A misspelt setting stops the node from starting, and the error suggests the right name.
#[test]
fn misspelt_names_are_refused_with_the_right_one() {
    let slips = [
        ("HOLDFAST_VOLUME", "HOLDFAST_VOLUMES"),
        ("HOLDFAST_VOLUEMS", "HOLDFAST_VOLUMES"),
        ("holdfast_volumes", "HOLDFAST_VOLUMES"),
        ("HOLDFAST_CERT_DIR", "HOLDFAST_CERTS_DIR"),
        ("HOLDFAST_CERTS", "HOLDFAST_CERTS_DIR"),
        ("HOLDFAST_PASSWORD", "HOLDFAST_ROOT_PASSWORD"),
        ("HOLDFAST_SECRET", "HOLDFAST_CLUSTER_SECRET"),
        ("HOLDFAST_ADDR", "HOLDFAST_ADDRESS"),
        ("HOLDFAST_ROOT_USERNAME", "HOLDFAST_ROOT_USER"),
        ("HOLDFAST_DRIVES", "HOLDFAST_VOLUMES"),
        ("HOLFAST_VOLUMES", "HOLDFAST_VOLUMES"),
        ("HOLDFASTVOLUMES", "HOLDFAST_VOLUMES"),
        ("HOLDFAST-VOLUMES", "HOLDFAST_VOLUMES"),
        ("HODLFAST_VOLUMES", "HOLDFAST_VOLUMES"),
        ("HOLDFAST_PASSWORD_FILE", "HOLDFAST_ROOT_PASSWORD_FILE"),
        ("HOLDFAST_ROOT_PASSWORD_FIEL", "HOLDFAST_ROOT_PASSWORD_FILE"),
        ("HOLFAST_ROOT_PASSWORD_FILE", "HOLDFAST_ROOT_PASSWORD_FILE"),
        ("HOLDFAST_VOLUMES_FILE", "rename it to HOLDFAST_VOLUMES,"),
        ("HOLDFAST_AUDIT_FIEL", "rename it to HOLDFAST_AUDIT_FILE,"),
        ("HOLDFAST_AUDIT_LOG", "HOLDFAST_AUDIT_FILE"),
        ("HOLDFAST_WEBHOOK_TOKEN_FILE", "HOLDFAST_AUDIT_WEBHOOK_TOKEN_FILE"),
        ("export HOLDFAST_VOLUMES", "export"),
        ("MINIO_VOLUME", "rename it to MINIO_VOLUMES,"),
        ("minio_volumes", "rename it to MINIO_VOLUMES,"),
        ("MINO_ADDRESS", "rename it to MINIO_ADDRESS,"),
        ("MINIO_CERT_DIR", "rename it to MINIO_CERTS_DIR,"),
        ("MINIO_ROOT_PASWORD", "rename it to MINIO_ROOT_PASSWORD,"),
    ];
    for (name, right) in slips {
        let failure = settle(&[(name, "x")]).expect_err(name);
        assert!(failure.to_string().contains(right), "{name}: {failure}");
    }
    let both = settle(&[("HOLDFAST_VOLUME", "/a"), ("HOLDFAST_VOLUMES", "/b")]).expect("told");
    assert_eq!(both.notes.len(), 1);
    let of_others =
        settle(&[("HOLDFAST_NODE", "rack1")]).expect("only gateways read HOLDFAST_NODES");
    assert_eq!(of_others.notes.len(), 1);
    // Other variables of MinIO and its clients, and those that Kubernetes sets for a service called
    // `minio`, are not taken for typos.
    for theirs in
        ["MINIO_ACCESS_KEY_OLD", "MINIO_HOST", "MINIO_PORT", "MINIO_USER", "MINIO_SERVER_URL"]
    {
        assert!(settle(&[(theirs, "x")]).is_ok(), "{theirs}");
    }
    assert!(settle(&[("MINIO_VOLUME", "/a"), ("HOLDFAST_VOLUMES", "/b")]).is_ok());
    let in_file = ("HOLDFAST_ROOT_PASSWORD_FILE", "/run/secrets/password");
    assert!(settle(&[("MINIO_SECRETKEY", "of an application"), in_file]).is_ok());
}

/// A node refuses to create the default store if its settings suggest that another one was meant:
/// empty volumes, a gateway's setting, an unknown setting, or one of MinIO's.
#[test]
fn a_store_that_nobody_asked_for_is_not_begun() {
    let reported =
        |variables: &[(&str, &str)]| settle(variables).expect("settled").check_new_store();
    let odd = [
        ("HOLDFAST_VOLUMES", "\"\""),
        ("HOLDFAST_NODES", "http://n1:9000"),
        ("HOLDFAST_COLOUR", "red"),
        ("MINIO_ROOT_USER", "admin"),
        ("MINIO_OPTS", "/data"),
    ];
    for (name, value) in odd {
        let failure = reported(&[(name, value)]).expect_err(name);
        assert!(failure.cause.contains(name), "{failure}");
    }
    assert_eq!(reported(&[]), Ok(()));
    assert_eq!(reported(&[("MINIO_SERVICE_HOST", "10.0.0.1"), ("MINIO_OPTS", " ")]), Ok(()));
    assert_eq!(reported(&[("HOLDFAST_VOLUMES", "/d1"), ("HOLDFAST_COLOUR", "red")]), Ok(()));
    assert_eq!(
        reported(&[("HOLDFAST_ROOT_USER", "admin"), ("HOLDFAST_SERVICE_HOST", "10.0.0.1")]),
        Ok(())
    );
}

/// The variables that Kubernetes sets for a service called `holdfast` are ignored. Other unknown
/// names cause a warning.
#[test]
fn foreign_names_are_told_and_service_links_are_not() {
    let links = [
        ("HOLDFAST_SERVICE_HOST", "10.0.0.1"),
        ("HOLDFAST_SERVICE_PORT", "9000"),
        ("HOLDFAST_SERVICE_PORT_S3", "9000"),
        ("HOLDFAST_PORT", "tcp://10.0.0.1:9000"),
        ("HOLDFAST_PORT_9000_TCP", "tcp://10.0.0.1:9000"),
        ("HOLDFAST_PORT_9000_TCP_PROTO", "tcp"),
        ("HOLDFAST_PORT_9000_TCP_ADDR", "10.0.0.1"),
        ("HOLDFAST_NODES_SERVICE_HOST", "10.0.0.1"),
        ("PATH", "/bin"),
    ];
    assert_eq!(settle(&links).expect("none is ours").notes, [""; 0]);
    let odd = settle(&[("HOLDFAST_COLOUR", "red"), ("HOLDFAST_ROOT_PASSWORD", "minioadmin")]);
    let notes = odd.expect("told").notes.join("\n");
    assert!(notes.contains("HOLDFAST_COLOUR") && notes.contains("default minioadmin"), "{notes}");
}

/// A secret can be read from a file, without its byte-order mark and line ending. A missing file is
/// an error, and so is setting both the variable and its `_FILE` form.
#[test]
fn secrets_come_from_files() {
    let file = ("HOLDFAST_ROOT_PASSWORD_FILE", "/run/secrets/password");
    let settled = settle(&[file]).expect("read");
    assert_eq!(settled.get("HOLDFAST_ROOT_PASSWORD"), Some("long enough"));
    assert!(settle(&[file, ("HOLDFAST_ROOT_PASSWORD", "x")]).is_err());
    let quoted = settle(&[("HOLDFAST_ROOT_PASSWORD_FILE", "\"/run/secrets/password\"")]);
    assert_eq!(quoted.expect("read").get("HOLDFAST_ROOT_PASSWORD"), Some("long enough"));
    assert!(settle(&[("HOLDFAST_ROOT_PASSWORD_FILE", "/run/secrets/settings")]).is_err());
    let failure = settle(&[("HOLDFAST_CLUSTER_SECRET_FILE", "/none")]).expect_err("not there");
    assert!(failure.cause.contains("/none"), "{failure}");
}

/// Quotes, comments and carriage returns that a settings file left in a value are reported, without
/// showing a secret.
#[test]
fn marks_in_values_are_named() {
    let failure = settle(&[("HOLDFAST_ROOT_PASSWORD", "sesame12\r")]).expect_err("no password");
    assert!(failure.cause.contains("carriage return") && !failure.cause.contains("sesame"));
    for password in ["\"sesame12\"", "sesame12 # the root's"] {
        let settled = settle(&[("HOLDFAST_ROOT_PASSWORD", password)]).expect("it may be meant");
        assert_eq!(settled.get("HOLDFAST_ROOT_PASSWORD"), Some(password));
        assert!(settled.notes[0].contains("ROOT_PASSWORD") && !settled.notes[0].contains("sesame"));
    }
    let settled = settle(&[("HOLDFAST_LOG", "debug # while we look")]).expect("clear");
    assert_eq!((settled.get("HOLDFAST_LOG"), settled.notes.len()), (Some("debug"), 1));
    let settled = settle(&[("HOLDFAST_CERTS_DIR", "\"/etc/certs\"")]).expect("clear");
    assert_eq!(settled.get("HOLDFAST_CERTS_DIR"), Some("/etc/certs"));
}
