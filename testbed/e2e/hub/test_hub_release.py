"""A model's way from training to serving, with the real clients and their defaults."""

import json
import os

import pytest
from console import add_user, allow
from harness import ROOT, run, shared
from huggingface_hub import HfApi
from support.model_hub import SETTINGS, hub_client

PYTHON = ROOT / "target/ci-transformers/bin/python"
NAME = "acme/classifier"

TRAIN = """if True:
    import sys, torch
    from transformers import BertConfig, BertForSequenceClassification, Trainer, TrainerCallback, TrainingArguments

    sizes = {"hidden_size": 64, "intermediate_size": 64, "num_hidden_layers": 1, "num_attention_heads": 2}
    model = BertForSequenceClassification(BertConfig(vocab_size=2000, **sizes))
    rows = [{"input_ids": torch.tensor([it, it + 1]), "labels": it % 2} for it in range(80)]
    pushing = {"push_to_hub": True, "hub_model_id": sys.argv[1]}
    trainer = Trainer(model, TrainingArguments(sys.argv[2], max_steps=10, save_steps=1, **pushing), train_dataset=rows)

    # The Trainer skips a checkpoint while the one before it is being pushed, and these steps take no time.
    class WaitForPush(TrainerCallback):
        def on_save(self, *args, **kwargs):
            trainer._finish_current_push()

    trainer.add_callback(WaitForPush())
    trainer.train()
    trainer.push_to_hub()
    print(model.eval()(torch.tensor([[1, 2, 3]])).logits.tolist())"""

PREDICT = """if True:
    import sys, torch
    from transformers import AutoModelForSequenceClassification as Model

    for source, options in [(sys.argv[1], {}), (sys.argv[2], {"revision": "v1.0"})]:
        print(Model.from_pretrained(source, **options)(torch.tensor([[1, 2, 3]])).logits.tolist())"""

INITIALIZE = "import sys, kserve_storage; kserve_storage.Storage.download(*sys.argv[1:])"


@pytest.mark.long("it needs PyTorch; CI loads commits with boto3, and prunes in test_hub_seeded.py")
@pytest.mark.timeout(1500)
def test_a_release_loads_after_its_checkpoints_are_pruned(folder):
    if not PYTHON.exists():
        pytest.skip("run .ci/install-tools --long")
    with shared(1, 1, env=SETTINGS) as cluster:
        cluster.s3().create_bucket(Bucket="hub")
        hub = hub_client(cluster, write=True)
        api = HfApi(hub.endpoint, hub.token)
        trained = run(PYTHON, "-c", TRAIN, NAME, folder / "output", env=hub.environment(folder / "job"), timeout=600)
        logits = trained.stdout.splitlines()[-1]
        assert sum("Training in progress" in it["title"] for it in cluster.ask("hub", "list", NAME)) == 10

        api.upload_file(path_or_fileobj=b"# Release 1.0", path_in_repo="README.md", repo_id=NAME)
        api.create_tag(NAME, tag="v1.0")
        release = api.model_info(NAME, revision="v1.0").sha
        api.delete_file("model.safetensors", NAME)
        cluster.adminctl("hub", "prune", NAME, "--keep", "0", "--older-than", "0s", "--yes")
        assert len(cluster.ask("hub", "list", NAME)) == 2
        stored = cluster.s3().list_objects_v2(Bucket="hub")["Contents"]
        assert sum(it["Size"] > 500_000 for it in stored) == 1, json.dumps(stored, default=str)

        keys = add_user(cluster, "inference", allow("s3:GetObject s3:ListBucket", "hub", "hub/*"))
        pod = {name: value for name, value in os.environ.items() if not name.startswith("AWS_")}
        pod |= {"AWS_ACCESS_KEY_ID": keys[0], "AWS_SECRET_ACCESS_KEY": keys[1], "AWS_EC2_METADATA_DISABLED": "true"}
        pod |= {"AWS_ENDPOINT_URL": cluster.endpoints[0]}
        # KServe's examples have no slash at the end of `storageUri`, and `adminctl` prints one.
        for mount, slash in [(folder / "with", "/"), (folder / "without", "")]:
            run(PYTHON, "-c", INITIALIZE, f"s3://hub/models/{NAME}/{release}{slash}", mount, env=pod)
            assert sorted(os.listdir(mount)) == sorted(api.list_repo_files(NAME, revision="v1.0"))
        env = hub_client(cluster, keys).environment(folder / "server")
        assert run(PYTHON, "-c", PREDICT, mount, NAME, env=env, timeout=600).stdout.splitlines() == [logits] * 2
