//! What a tag of the registry stands for: `REVISION`, `QUANTIZATION` or `REVISION-QUANTIZATION`,
//! each also with `-tar` at its end.

use std::collections::BTreeSet;

use holdfast_hub_format::CommitList;

use crate::response::{HubError, HubResult};

const TAR_SUFFIX: &str = "-tar";

/// Keeps a manifest near the 4 MiB that clients accept, and limits the work for one blob.
const FILES_MAX: usize = 5_000;

/// The files that become Ollama's layers of the same name, as they do at huggingface.co.
pub(super) const SETTINGS_FILES: [&str; 3] = ["params", "system", "template"];

/// What Ollama gets if its tag names no quantization, best first.
const PREFERRED: [&str; 5] = ["Q4_K_M", "Q4_K_S", "Q4_0", "Q5_K_M", "Q8_0"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ImageKind {
    Ollama,
    ModelPack,
    Tar,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct ImageTag<'a> {
    pub(super) kind: ImageKind,
    pub(super) revision: &'a str,
    quantization: Option<&'a str>,
}

impl<'a> ImageTag<'a> {
    /// The meanings that a tag can have, in the order in which they are tried. There are two if it
    /// ends like a quantization, because `fp16` is a common name of a branch.
    pub(super) fn readings(tag: &'a str, is_ollama: bool) -> Vec<Self> {
        let (kind, tag) = match tag.strip_suffix(TAR_SUFFIX) {
            _ if is_ollama => (ImageKind::Ollama, tag),
            Some(tag) => (ImageKind::Tar, tag),
            None => (ImageKind::ModelPack, tag),
        };
        let new = |revision, quantization| Self { kind, revision, quantization };
        let (revision, last) = tag.rsplit_once('-').unwrap_or(("main", tag));
        let quantized = is_quantization(last).then(|| new(revision, Some(last)));
        quantized.into_iter().chain([new(tag, None)]).collect()
    }

    /// The paths of the image's files. Those for Ollama start with the weights.
    pub(super) fn select(&self, list: &CommitList) -> HubResult<Vec<String>> {
        let is_wanted = |path: &str| match self.quantization {
            Some(wanted) => quantization_of(path).is_some_and(|it| it.eq_ignore_ascii_case(wanted)),
            None => !list.is_left_out(path, &list.files[path]),
        };
        let all = || list.files.keys().map(String::as_str);
        let models = all().filter(|path| is_gguf_model(path) && is_wanted(path));
        let best = models.min_by_key(|path| {
            let quantization = quantization_of(path).unwrap_or_default();
            let rank = PREFERRED.iter().position(|it| it.eq_ignore_ascii_case(quantization));
            (is_split(path), rank.unwrap_or(PREFERRED.len()), path.len())
        });
        let paths: Vec<&str> = match best {
            None if self.kind == ImageKind::Ollama || self.quantization.is_some() => {
                return Err(no_gguf(list));
            }
            Some(model) if self.kind == ImageKind::Ollama => {
                if is_split(model) {
                    return Err(HubError::no_revision(format!(
                        "Ollama needs one file; merge {model} with `llama-gguf-split --merge`"
                    )));
                }
                let projectors = all().filter(|path| is_projector(path));
                let projector = projectors.min_by_key(|path| {
                    !quantization_of(path).is_some_and(|it| it.eq_ignore_ascii_case("F16"))
                });
                let settings = all().filter(|path| SETTINGS_FILES.contains(path));
                [model].into_iter().chain(projector).chain(settings).collect()
            }
            _ => {
                let is_kept = |path: &&str| {
                    let file = &list.files[*path];
                    let is_other_format = file.is_weights(path) && !is_projector(path);
                    match is_gguf_model(path) {
                        true => is_wanted(path),
                        false if is_other_format && self.quantization.is_some() => false,
                        false => !list.is_left_out(path, file),
                    }
                };
                all().filter(is_kept).collect()
            }
        };
        self.check(&paths)?;
        Ok(paths.into_iter().map(str::to_owned).collect())
    }

    fn check(&self, paths: &[&str]) -> HubResult<()> {
        if !(1..=FILES_MAX).contains(&paths.len()) {
            let message = format!("an image has 1 to {FILES_MAX} files, not {}", paths.len());
            return Err(HubError::no_revision(message));
        }
        let is_whiteout = |path: &&&str| path.split('/').any(|name| name.starts_with(".wh."));
        match paths.iter().find(is_whiteout).filter(|_| self.kind == ImageKind::Tar) {
            Some(path) => Err(HubError::no_revision(format!(
                "a container runtime would take {path} for a deletion; rename it"
            ))),
            None => Ok(()),
        }
    }
}

/// The tags that stand for `main` without naming it.
pub(super) fn of_main(list: &CommitList) -> BTreeSet<String> {
    quantizations(list).into_iter().chain(["latest".to_owned()]).collect()
}

/// The names that are valid as tags, each also with its suffix for tar layers, sorted.
pub(super) fn with_tar_tags(mut names: BTreeSet<String>) -> Vec<String> {
    names.retain(|name| {
        !(name.contains('/') || name.starts_with('-') || name.ends_with(TAR_SUFFIX))
    });
    let tar_tags: Vec<String> = names.iter().map(|name| format!("{name}{TAR_SUFFIX}")).collect();
    names.extend(tar_tags);
    names.into_iter().collect()
}

/// The quantization in a file's name, such as `Q4_K_M` in `net.Q4_K_M-00001-of-00002.gguf`.
pub(super) fn quantization_of(path: &str) -> Option<&str> {
    path.rsplit(['-', '.', '/']).find_map(|word| {
        let ends = word.match_indices('_').map(|(at, _)| &word[at + 1..]);
        [word].into_iter().chain(ends).find(|it| is_quantization(it))
    })
}

pub(super) fn is_projector(path: &str) -> bool {
    path.ends_with(".gguf") && path.contains("mmproj")
}

fn is_gguf_model(path: &str) -> bool {
    let is_statistics = path.contains("imatrix") && quantization_of(path).is_none();
    path.ends_with(".gguf") && !is_projector(path) && !is_statistics
}

fn is_split(path: &str) -> bool {
    path.contains("-of-0")
}

fn is_quantization(word: &str) -> bool {
    let word = word.to_ascii_uppercase();
    let mut parts = word.split('_');
    let first = parts.next().unwrap_or_default();
    let has_bits =
        matches!(first.as_bytes(), [b'Q', b'1'..=b'8'] | [b'I' | b'T', b'Q', b'1'..=b'8']);
    let is_float = ["BF16", "F16", "F32", "FP16", "FP32", "MXFP4"].contains(&first);
    (has_bits || is_float) && parts.all(|part| (1..=3).contains(&part.len()))
}

fn quantizations(list: &CommitList) -> BTreeSet<String> {
    let models = list.files.keys().filter(|path| is_gguf_model(path));
    models.filter_map(|path| quantization_of(path)).map(str::to_ascii_uppercase).collect()
}

fn no_gguf(list: &CommitList) -> HubError {
    let known = Vec::from_iter(quantizations(list)).join(", ");
    HubError::no_revision(match known.is_empty() {
        true => "this revision has no GGUF file for the tag; push one".to_owned(),
        false => format!("this revision has no GGUF file for the tag; it has {known}"),
    })
}

#[cfg(test)]
mod tests {
    use holdfast_hub_format::CommitFile;

    use super::*;

    #[test]
    fn a_tag_selects_the_files_of_its_quantization() {
        let paths = "README.md a.Q4_K_M.gguf a-Q4_K.gguf a_q8_0.gguf mmproj-BF16.gguf \
                     mmproj-F16.gguf F16/a-00001-of-00002.gguf F16/a-00002-of-00002.gguf template";
        let files = paths.split(' ').map(|path| (path.to_owned(), CommitFile::default()));
        let list = CommitList::new(files.collect());
        let select = |tag, is_ollama| {
            let paths = ImageTag::readings(tag, is_ollama)[0].select(&list);
            paths.map_or_else(|error| error.to_string(), |paths| paths.join(" "))
        };
        assert_eq!(select("latest", true), "a.Q4_K_M.gguf mmproj-F16.gguf template");
        assert!(select("v1.0-q4_k", true).starts_with("a-Q4_K.gguf "));
        assert!(select("Q8_0", true).starts_with("a_q8_0.gguf "));
        assert!(select("F16", true).contains("--merge"));
        assert!(select("BF16", true).ends_with("it has F16, Q4_K, Q4_K_M, Q8_0"));
        assert_eq!(select("F16-tar", false).matches("a-0000").count(), 2);
        assert!(!select("F16-tar", false).contains("Q4"));
        assert_eq!(select("main", false).split(' ').count(), list.files.len());
        let revisions =
            |tag| Vec::from_iter(ImageTag::readings(tag, false).iter().map(|it| it.revision));
        assert_eq!(revisions("fp16-tar"), ["main", "fp16"]);
        assert_eq!(revisions("my-branch"), ["my-branch"]);
    }
}
