//! Refusals and bounds. `tests/it/alert_rules` compares expansions with Prometheus'.

use super::{Template, TemplateQueries};
use crate::series::Labels;

#[test]
fn invalid_templates_are_refused_with_a_remedy() {
    let deep = format!("{{{{ {} }}}}", "(".repeat(5000));
    for (text, said) in [
        ("{{ $label.a }}", "undefined variable $label"),
        ("{{ if 1 }}{{ $a := 1 }}{{ end }}{{ $a }}", "undefined variable $a"),
        ("{{ $value | round }}", "round is not supported"),
        ("{{ if $value }}a", "add {{ end }}"),
        ("{{ end }}", "remove it"),
        ("{{ $value", "add }}"),
        (deep.as_str(), "nested deeper"),
    ] {
        let why = Template::parse(text).err().unwrap().to_string();
        assert!(why.contains(said), "{text}: {why}");
    }
}

#[test]
fn an_expansion_is_bounded() {
    let labels = Labels::new("up", [("a", "1"), ("b", "2")]);
    let loops = "{{ range $labels }}".repeat(20) + &"{{ end }}".repeat(20);
    let doubling = "{{ $a := `x` }}".to_owned() + &"{{ $a = print $a $a }}".repeat(60);
    for text in [loops, doubling] {
        let expanded =
            Template::parse(&text).unwrap().expand(&labels, 1.0, &TemplateQueries::new());
        assert!(expanded.unwrap_err().to_string().contains("steps"));
    }
}
