//! `testbed matrix --compare A B`: two results side by side.

use std::{fs, path::Path};

use anyhow::{Context as _, Result, bail};
use serde_json::{Value, json};

use super::{
    plan::Cell,
    report::{
        self, OPERATIONS, READING,
        chart::{Group, Series},
        frame, key, speed,
    },
    result::{Figures, Matrix, Run},
    text::{Escaped, counted, latency},
    with_end,
};

/// A run that both have.
struct Pair<'a> {
    cell: Cell,
    runs: [&'a Run; 2],
    figures: [&'a Figures; 2],
}

impl Pair<'_> {
    /// B's speed, as a multiple of A's.
    fn speed(&self) -> f64 {
        let [a, b] = self.figures.map(|figures| speed(self.cell, figures).0.number());
        b / a.max(f64::MIN_POSITIVE)
    }

    /// Name, both speeds, their ratio, both latencies at 99 %.
    fn columns(&self) -> [String; 6] {
        let [a, b] = self.figures.map(|figures| {
            let [first, second] = speed(self.cell, figures).1;
            if second.is_empty() { first } else { format!("{first} · {second}") }
        });
        let [slow_a, slow_b] = self.figures.map(|figures| latency(figures.latency_ms.p99));
        [self.cell.to_string(), a, b, format!("{:.2}", self.speed()), slow_a, slow_b]
    }
}

const COLUMNS: [&str; 6] = ["run", "A", "B", "B / A", "99 % of A", "99 % of B"];

/// Prints the comparison, and writes it as HTML when it gets a name.
pub fn run(a: &Path, b: &Path, out: Option<&Path>, json: bool) -> Result<()> {
    let (one, two) = (Matrix::read(a)?, Matrix::read(b)?);
    let pairs = pairs(&one, &two);
    if pairs.is_empty() {
        bail!("the two have no run in common");
    }
    if json {
        let rows: Vec<Value> = pairs.iter().map(row).collect();
        say!("{}", serde_json::to_string_pretty(&rows)?);
    } else {
        say!("{}\n{}", table(&pairs), verdict(&pairs));
    }
    let differences = one.differences(&two);
    differences.iter().for_each(|difference| eprintln!("not measured alike: {difference}"));
    if let Some(out) = out {
        let path = with_end(out, "html");
        let names = [a, b].map(|path| path.display().to_string());
        fs::write(&path, page(&pairs, [&one, &two], &names))
            .with_context(|| format!("write {}", path.display()))?;
        eprintln!("report: {}", path.display());
    }
    Ok(())
}

/// The runs that both have, in the order of A.
fn pairs<'a>(one: &'a Matrix, two: &'a Matrix) -> Vec<Pair<'a>> {
    let pair = |run: &'a Run| {
        let other = two.run(run.cell)?;
        Some(Pair { cell: run.cell, runs: [run, other], figures: [run.good()?, other.good()?] })
    };
    one.runs.iter().filter_map(pair).collect()
}

fn row(pair: &Pair<'_>) -> Value {
    let [a, b] = pair.figures.map(|figures| {
        json!({
            "objects_per_second": figures.objects_per_second,
            "mib_per_second": figures.mib_per_second,
            "latency_ms": figures.latency_ms,
            "errors": figures.errors,
        })
    });
    json!({ "run": pair.cell, "a": a, "b": b, "speed_ratio": pair.speed() })
}

/// The comparison in a sentence.
fn verdict(pairs: &[Pair<'_>]) -> String {
    let mut ratios: Vec<f64> = pairs.iter().map(Pair::speed).collect();
    ratios.sort_by(f64::total_cmp);
    let (least, median, most) = (ratios[0], ratios[ratios.len() / 2], ratios[ratios.len() - 1]);
    format!(
        "B has {median:.2} times the throughput of A (median of {}; {least:.2} to {most:.2}).",
        counted(pairs.len() as u64, "run")
    )
}

fn table(pairs: &[Pair<'_>]) -> String {
    let mut lines = vec![COLUMNS.map(str::to_owned)];
    lines.extend(pairs.iter().map(Pair::columns));
    let show = |[run, a, b, ratio, slow_a, slow_b]: &[String; 6]| {
        format!("{run:<24}{a:>26}{b:>26}{ratio:>8}{slow_a:>12}{slow_b:>12}")
    };
    lines.iter().map(show).collect::<Vec<_>>().join("\n")
}

fn page(pairs: &[Pair<'_>], matrices: [&Matrix; 2], names: &[String; 2]) -> String {
    let name = |place: usize| {
        let (matrix, file) = (matrices[place], &names[place]);
        let letter = ["A", "B"][place];
        Escaped(&format!("{letter}: {}, {} ({file})", matrix.title, matrix.began)).to_string()
    };
    let mut body = format!("<h1>Two benchmarks side by side</h1>\n<p>{}</p>\n", verdict(pairs));
    let differences = matrices[0].differences(matrices[1]);
    if !differences.is_empty() {
        let lines = differences.iter().map(|line| format!("<li>{}</li>\n", Escaped(line)));
        let lines: String = lines.collect();
        put!(
            &mut body,
            "<div class=\"card bad\"><h3>Not measured alike</h3><ul>\n{lines}</ul></div>\n"
        );
    }
    put!(&mut body, "<h2>Results</h2>\n{READING}{}", key(name(0), name(1)));
    let scale = report::scale(pairs.iter().flat_map(|pair| pair.runs));
    for operation in OPERATIONS {
        let own = pairs.iter().filter(|pair| pair.cell.operation == operation);
        body += &report::card(operation, &own.map(group).collect::<Vec<_>>(), scale);
    }
    let head: String = COLUMNS.iter().map(|name| format!("<th>{name}</th>")).collect();
    put!(
        &mut body,
        "<h2>All figures</h2>\n<div class=\"card scroll\"><table>\n<thead><tr>{head}</tr></thead>\n<tbody>\n"
    );
    for pair in pairs {
        let cells = pair.columns().map(|text| format!("<td>{text}</td>")).concat();
        put!(&mut body, "<tr>{cells}</tr>\n");
    }
    frame("Two benchmarks side by side", &(body + "</tbody></table></div>\n"))
}

fn group<'a>(pair: &Pair<'a>) -> Group<(Series, &'a Run)> {
    let way = if pair.cell.tls { " TLS" } else { "" };
    let [a, b] = pair.runs;
    let rows = vec![(Series::One, a), (Series::Two, b)];
    Group { label: format!("{}{way}", pair.cell.label()), rows }
}
