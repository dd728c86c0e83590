//! The image for Ollama. A GGUF file has its chat template in Jinja, but Ollama 0.24 runs only
//! templates in Go's language, which it expects as a layer.

use serde_json::{Value, json};

use super::{
    builder::ImageBuilder,
    gguf,
    tags::{SETTINGS_FILES, is_projector, quantization_of},
};
use crate::response::HubResult;

pub(super) const DOCKER_MANIFEST: &str = "application/vnd.docker.distribution.manifest.v2+json";

/// How a family of models expects a chat.
struct ChatFormat {
    /// The texts by which the family's Jinja templates are recognized.
    markers: &'static [&'static str],
    /// What precedes a message, in Go's template language, and what follows it.
    start: &'static str,
    end: &'static str,
    /// What precedes the model's reply.
    reply: &'static str,
}

/// The first one that matches applies.
const FORMATS: [ChatFormat; 7] = [
    ChatFormat {
        markers: &["<|im_start|>", "<|im_sep|>"],
        start: "<|im_start|>{{ .Role }}<|im_sep|>",
        end: "<|im_end|>",
        reply: "<|im_start|>assistant<|im_sep|>",
    },
    ChatFormat {
        markers: &["<|im_start|>"],
        start: "<|im_start|>{{ .Role }}\n",
        end: "<|im_end|>\n",
        reply: "<|im_start|>assistant\n",
    },
    ChatFormat {
        markers: &["<|start_header_id|>"],
        start: "<|start_header_id|>{{ .Role }}<|end_header_id|>\n\n",
        end: "<|eot_id|>",
        reply: "<|start_header_id|>assistant<|end_header_id|>\n\n",
    },
    ChatFormat {
        markers: &["<start_of_turn>"],
        start: "<start_of_turn>{{ if eq .Role \"assistant\" }}model{{ else }}user{{ end }}\n",
        end: "<end_of_turn>\n",
        reply: "<start_of_turn>model\n",
    },
    ChatFormat {
        markers: &["<|start_of_role|>"],
        start: "<|start_of_role|>{{ .Role }}<|end_of_role|>",
        end: "<|end_of_text|>\n",
        reply: "<|start_of_role|>assistant<|end_of_role|>",
    },
    ChatFormat {
        markers: &["<|assistant|>", "<|end|>"],
        start: "<|{{ .Role }}|>\n",
        end: "<|end|>\n",
        reply: "<|assistant|>\n",
    },
    ChatFormat {
        markers: &["[INST]"],
        start: "{{ if ne .Role \"assistant\" }}[INST] {{ end }}",
        end: "{{ if eq .Role \"assistant\" }}</s>{{ else }}[/INST]{{ end }}",
        reply: "",
    },
];

/// `paths` starts with the weights.
pub(super) async fn add_manifest(
    builder: &mut ImageBuilder<'_>,
    paths: &[String],
) -> HubResult<Value> {
    let media_type = |name: &str| format!("application/vnd.ollama.image.{name}");
    let header = gguf::read_header(builder.files, &paths[0]).await?;
    let mut layers = builder.add_files(paths).await?;
    for (layer, path) in layers.iter_mut().zip(paths) {
        let name = match path.as_str() {
            name if SETTINGS_FILES.contains(&name) => name,
            _ if is_projector(path) => "projector",
            _ => "model",
        };
        layer["mediaType"] = media_type(name).into();
    }
    let lacks = |name: &str| !paths.iter().any(|path| path == name);
    let is_used = |it: &&ChatFormat| it.markers.iter().all(|it| header.chat_template.contains(it));
    if let Some(format) = FORMATS.iter().find(is_used).filter(|_| lacks("template")) {
        let ChatFormat { start, end, reply, .. } = *format;
        let template = ["{{ range .Messages }}", start, "{{ .Content }}", end, "{{ end }}", reply];
        layers.push(builder.add_text(&media_type("template"), template.concat()));
        if lacks("params") && end.starts_with('<') {
            let params = json!({ "stop": [end.trim_end()] }).to_string();
            layers.push(builder.add_text(&media_type("params"), params));
        }
    }
    let config = json!({
        "file_type": quantization_of(&paths[0]).unwrap_or_default().to_ascii_uppercase(),
        "model_families": [header.architecture],
        "model_family": header.architecture,
        "model_format": "gguf",
        "model_type": header.size_label,
    });
    let config =
        builder.add_text("application/vnd.docker.container.image.v1+json", config.to_string());
    Ok(builder.add_manifest(DOCKER_MANIFEST, json!({ "config": config, "layers": layers })))
}
