//! Unpacks the text description of a machine into a directory, from which its facts are gathered.

use std::{
    collections::BTreeMap,
    fs,
    net::{IpAddr, SocketAddr},
    os::unix::fs::symlink,
    path::Path,
};

use holdfast_preflight::{
    CheckVerdict, Computer, MachineFacts, NamedNode, Report, judge,
    machine::{FreeSpace, Known, LiveProbes, PortStatus, ProgramOutput},
};

pub const OWNER: &str = "holdfast";

/// The responses of a machine's programs and network, by query.
pub struct Answers(pub BTreeMap<String, String>);

impl Answers {
    fn to(&self, question: &str) -> Known<&str> {
        self.0.get(question).map(String::as_str).ok_or_else(|| format!("{question}: no answer"))
    }
}

impl LiveProbes for Answers {
    fn run(&self, command: &[&str]) -> Known<ProgramOutput> {
        let missing = format!("{} is not installed", command[0]);
        let output = self.to(&format!("run {}", command.join(" "))).map_err(|_| missing)?;
        let (is_success, output) = match output.strip_prefix("! ") {
            Some(output) => (false, output.to_owned()),
            None => (true, output.to_owned()),
        };
        Ok(ProgramOutput { is_success, output, complaint: "it failed".to_owned() })
    }

    fn resolve(&self, host: &str) -> Known<Vec<IpAddr>> {
        let text = self.to(&format!("host {host}"))?;
        Ok(text.split_whitespace().map(|word| word.parse().expect("an address")).collect())
    }

    fn contact(&self, address: SocketAddr) -> PortStatus {
        match self.to(&format!("port {address}")) {
            Ok("answers") => PortStatus::Answers,
            Ok("refuses") => PortStatus::Refuses,
            other => PortStatus::Silent(format!("{other:?}")),
        }
    }

    fn room(&self, directory: &str) -> Known<FreeSpace> {
        let text = self.to(&format!("room {directory}"))?;
        let numbers: Vec<u64> =
            text.split_whitespace().map(|word| word.parse().expect("a number")).collect();
        let [owner, bytes, bytes_free, inodes_free] = numbers[..] else { panic!("{text}") };
        Ok(FreeSpace { owner: owner as u32, bytes, bytes_free, inodes_free })
    }
}

/// Writes a machine's files below `root`. Lines are `path = content`, `path -> link target`,
/// `path <<` followed by lines up to `>>`, or `path hex = offset:byte ...`. A path without a
/// leading slash is a query.
pub fn unpack(text: &str, root: &Path) -> Answers {
    let mut answers = BTreeMap::new();
    let mut lines = text.lines();
    while let Some(line) = lines.next() {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        if let Some((link, target)) = line.split_once(" -> ") {
            let link = root.join(&link[1..]);
            fs::create_dir_all(link.parent().expect("a folder")).expect("folders");
            symlink(target, link).expect("a link");
            continue;
        }
        let (name, content) = match line.strip_suffix(" <<") {
            Some(name) => {
                let block: Vec<&str> = lines.by_ref().take_while(|line| *line != ">>").collect();
                (name, block.join("\n"))
            }
            None => {
                let (name, content) = line.split_once(" = ").unwrap_or_else(|| panic!("{line}"));
                (name, content.to_owned())
            }
        };
        let Some(path) = name.strip_prefix('/') else {
            answers.insert(name.to_owned(), content);
            continue;
        };
        let (path, bytes) = match path.strip_suffix(" hex") {
            Some(path) => (path, config_space(&content)),
            None => (path, format!("{content}\n").into_bytes()),
        };
        let path = root.join(path);
        fs::create_dir_all(path.parent().expect("a folder")).expect("folders");
        fs::write(path, bytes).expect("a file");
    }
    Answers(answers)
}

/// 256 zero bytes, except for those that `text` sets, as in `34:40 60:10`.
fn config_space(text: &str) -> Vec<u8> {
    let mut bytes = vec![0; 256];
    for pair in text.split_whitespace() {
        let (place, byte) = pair.split_once(':').expect("place:byte");
        let hex = |digits| usize::from_str_radix(digits, 16).expect("hexadecimal");
        bytes[hex(place)] = hex(byte) as u8;
    }
    bytes
}

pub fn nodes(count: u8) -> Vec<NamedNode> {
    let node = |number| NamedNode {
        host: format!("storage-node{number}"),
        port: 9000,
        folders: vec!["/mnt/holdfast1".to_owned(), "/mnt/holdfast2".to_owned()],
    };
    (1..=count).map(node).collect()
}

pub fn gathered(text: &str, nodes: &[NamedNode]) -> MachineFacts {
    let root = tempfile::tempdir().expect("a folder");
    let answers = unpack(text, root.path());
    MachineFacts::gather(&Computer::at(root.path(), Box::new(answers)), nodes, OWNER)
}

pub fn judged(text: &str, nodes: &[NamedNode]) -> Report {
    judge(&gathered(text, nodes), OWNER)
}

pub fn verdicts(report: &Report) -> Vec<(&'static str, CheckVerdict)> {
    report.checks.iter().map(|check| (check.name, check.verdict)).collect()
}

/// The checks that did not pass.
pub fn odd(report: &Report) -> Vec<(&'static str, CheckVerdict)> {
    verdicts(report).into_iter().filter(|(_, verdict)| *verdict != CheckVerdict::Pass).collect()
}

/// Replaces the line for one path or query in a machine's description. An empty `value` removes it.
pub fn but(text: &str, path: &str, value: &str) -> String {
    let begins = format!("{path} = ");
    let kept = text.lines().filter(|line| !line.starts_with(&begins)).map(str::to_owned);
    let new = (!value.is_empty()).then(|| format!("{begins}{value}"));
    kept.chain(new).collect::<Vec<_>>().join("\n")
}

pub const ALTRA: &str = include_str!("altra.txt");
pub const ALTRA_BARE: &str = include_str!("altra-bare.txt");
pub const EPYC: &str = include_str!("epyc.txt");
pub const VIRTUAL: &str = include_str!("virtual.txt");
