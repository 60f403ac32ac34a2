//! What is refused in a workflow at submission, and what gets a warning.

use crate::{Format, read};

/// The problems of a job with these keys, or else its warnings.
fn check(keys: &str) -> Result<String, String> {
    let lines = |all: Vec<String>| all.join("\n");
    match read(&format!("job: a\n{keys}\n"), Format::Yaml) {
        Ok(jobs) => Ok(lines(jobs[0].workflow.as_ref().unwrap().warnings())),
        Err(all) => {
            Err(lines(all.iter().map(|one| format!("{}: {}", one.field, one.message)).collect()))
        }
    }
}

#[test]
fn keys_without_effect_are_refused() {
    let step = |keys: &str| format!("steps: {{ it: {{ {keys} }} }}");
    let beside = |keys: &str| format!("{keys}\n{}", step("command: x"));
    let trigger = |keys: &str| {
        format!("command: x\ninputs: {{ v: {{ default: a, choices: [a] }} }}\ntrigger: {keys}")
    };
    let cases = [
        (step("gate: approve, from: "), "steps.it.from: has no value"),
        (step("command: x, when: "), "steps.it.when: has no value"),
        (step("command: x, matrix: { i: [1] }, when: matrix.i == 1"), "once for all cells"),
        (step("command: x, matrix: { i: ['${{ inputs.no }}'] }"), "there is no input"),
        (step("command: x, working_dir: '/${{ inputs.no }}'"), "steps.it.working_dir: reads"),
        (step("command: x, artifacts: '${{ inputs.no }}'"), "steps.it.artifacts: reads"),
        (step("image: x, volumes: ['v:/${{ run.id }}']"), "steps.it.volumes: has ${{ }}"),
        (step("image: x, hostname: 'h${{run.number}}'"), "steps.it.hostname: has ${{ }}"),
        (step("run: 'echo ${{ trigger.body.tag }}'"), "only the inputs of the trigger"),
        (step("run: 'echo ${{ trigger.hour }}'"), "there is no field hour"),
        (step("gate: approve, allow_failure: true"), "steps.it.allow_failure: applies to"),
        (step("job: b, retry: { on: oom }"), "only fails by exit or timeout"),
        (step("command: x, resources: { cpu: '${{ inputs.no }}' }"), "steps.it.resources: reads"),
        (beside("concurrency: '${{ steps.it.status }}'"), "concurrency: reads steps before"),
        (beside("outputs: { a: '${{ steps.it.no }}' }"), "outputs.a: reads"),
        (trigger("{ every: 1h, pause_after: 0 }"), "trigger.pause_after"),
        (trigger("{ every: 1h, paths: src }"), "applies to push only"),
        (trigger("{ push: git, paths: [] }"), "is empty"),
        (trigger("{ push: git, paths: ['src/**'] }"), "is a pattern"),
        (trigger("{ push: git, paths: [../src] }"), "below the repository's root"),
        (step("command: x, retries: 3"), "unknown key \"retries\"; use retry"),
        (step("command: x, if: 'true'"), "use when"),
        (beside("cleanup_timeout: 1m"), "cleanup_timeout: has no effect"),
        (beside("stop_grace_period: 1s"), "stop_grace_period: belongs to a step"),
        (beside("inputs: { v: { default: '${{ run.id }}' } }"), "inputs.v.default: has ${{ }}"),
        (
            beside("on_failure: { webhook: 'https://x/${{run.id}}' }"),
            "on_failure.webhook: has ${{ }}",
        ),
        (trigger("{ every: 1h }\ncleanup_timeout: 1m"), "cleanup_timeout: applies to"),
        (trigger("{ every: 1h, job: b }"), "trigger.job: applies to event only"),
        (trigger("[{ webhook: true }, { webhook: true }]"), "trigger[1]: is a second webhook"),
        (trigger("{ every: 1h, inputs: { v: b } }"), "trigger.inputs.v: must be one of a"),
        (trigger("{ every: 1h, inputs: { v: '${{ trigger.hour }}' } }"), "has only kind, at_ms"),
        (
            trigger("{ variable: go, inputs: { v: '${{ trigger.body.v }}' } }"),
            "has only kind, path",
        ),
    ];
    for (keys, problem) in cases {
        let found = check(&keys).expect_err(&keys);
        assert!(found.contains(problem), "{keys}: {found}");
    }
}

#[test]
fn keys_of_steps_and_triggers_are_written_as_they_are_read() {
    for keys in [
        "steps: { it: { command: x, allow_failure: true } }",
        "steps: { it: { job: b, retry: 1 } }",
        "steps: { it: { run: 'echo ${{ trigger.date }}' } }",
        "steps: { it: { command: x, resources: { gpu: '${{ 1 }}' } } }",
        "steps: { it: { image: x, resources: { memory: '${{ 1 }}Gi' }, limits: { memory: 2Gi } } }",
        "steps: { it: { job: b } }, outputs: { a: '${{ steps.it.rows }}' }",
        "steps: { it: { job: b } }, concurrency: db",
        "command: x, trigger: { every: 1h, pause_after: 5 }",
    ] {
        let jobs = read(&format!("{{ job: a, {keys} }}"), Format::Yaml).expect(keys);
        let written = crate::writer::with_secrets(&jobs[0]).to_string();
        assert_eq!(read(&written, Format::Json), Ok(jobs));
    }
}

#[test]
fn labels_reach_the_container() {
    for keys in [
        "steps: { it: { image: x, labels: { a: b } } }",
        "image: x\nlabels: { a: b }\ntrigger: { every: 1h }",
    ] {
        let job = read(&format!("job: a\n{keys}"), Format::Yaml).unwrap().remove(0);
        assert_eq!(job.all_tasks().next().unwrap().labels["a"], "b", "{keys}");
    }
}

const BEFORE: &str = "
inputs: { env: { choices: [dev, prod] }, n: number, dry: boolean, text: string }
steps:
  test: { matrix: { os: [a, b] }, command: x, outputs: { n: number }, artifacts: report.xml }
  one: { command: x, outputs: [bad], artifacts: [report.xml, dist] }
  two: { command: x, artifacts: [report.xml, dist] }
  three: { needs: one, command: x, artifacts: report.xml }
  sign: { gate: approve, when: inputs.dry }
  veto: { gate: approve, answers: [why], else: continue }
";

#[test]
fn likely_mistakes_get_a_warning() {
    let when = |condition: &str| {
        format!("needs: {{ test: ended, one: succeeded }}, command: x, when: '{condition}'")
    };
    let cases = [
        (
            when(r#"steps.test.status == "success""#),
            "never true: steps.test.status (\"succeeded\" or",
        ),
        (when(r#"steps.test[0].status != "error""#), "never false: steps.test[].status"),
        (when(r#"steps.test.status in ["failed", "canceled"]"#), "with \"canceled\""),
        (
            when(r#"steps.one.status == "failed""#),
            "steps.one.status (\"succeeded\") with \"failed\"",
        ),
        (when("steps.test.n == 0"), "steps.test.n (a list) with 0"),
        (when("steps.test.n > 0"), "can't order steps.test.n (a list)"),
        (when("steps.test[0].m > 0"), "no such output"),
        (when(r#"inputs.env == "production""#), "never true"),
        (when(r#"inputs.n == "many""#), "never true"),
        (when(r#"inputs.dry == "yes""#), "never true"),
        (when("inputs.dry == 1"), "never true"),
        (when("inputs.n"), "when needs true or false, not inputs.n (a number)"),
        (when(r#"trigger.kind == "cron""#), "never true"),
        (when("trigger.at_ms > 0"), "which no trigger of the job has"),
        ("needs: sign, command: x".to_owned(), "needs: { sign: passed }"),
        ("run: '#!/bin/bash'".to_owned(), "which ignores #!/bin/bash"),
        ("run: 'echo a=1 > $ORCH_USAGE'".to_owned(), "overwrites $ORCH_USAGE"),
        ("run: '$ORCH_ASK a b'".to_owned(), "not set without questions"),
        ("run: 'echo {{ ds }}'".to_owned(), "use ${{ trigger.date }}"),
        ("run: 'echo {{inputs.parameters.n}}'".to_owned(), "use ${{ inputs.NAME }}"),
        ("matrix: { os: [] }, command: x".to_owned(), "matrix.os is empty"),
        ("command: x, retry: { on: stall }".to_owned(), "stall has no effect without heartbeat"),
        ("needs: veto, run: 'echo ${{ steps.veto.why }}'".to_owned(), "missing after the timeout"),
        ("needs: [one, two], command: x".to_owned(), "one and two both keep report.xml"),
        ("command: [sh, -c, 'echo ${{ inputs.text }}']".to_owned(), "which executes it"),
        (
            "matrix: { a: [1], exclude: [{ a: 1 }] }, command: x".to_owned(),
            "matrix.exclude is a dimension",
        ),
        ("image: x, config: { /a: { content: '${{ inputs.n }}' } }".to_owned(), "is not filled in"),
    ];
    for (keys, warning) in cases {
        let found = check(&format!("{BEFORE}  it: {{ {keys} }}")).expect(&keys);
        let is_only = found.starts_with("steps.it.") && !found.contains('\n');
        assert!(is_only && found.contains(warning), "{keys}: {found}");
    }
    let right = [
        when(r#"steps.test.status != "succeeded" && "failed" in steps.test.status"#),
        when(r#"steps.one.bad != 0 && inputs.text == false && inputs.n == "3" && inputs.text"#),
        when(r#"steps.test[0].n > 1 && inputs.env in ["dev"] && trigger.kind == "hand""#),
        when("has(trigger.at_ms) && trigger.at_ms > 0 || has(trigger.body)"),
        "run: 'echo a=1 >> $ORCH_USAGE; docker ps --format {{.ID}}'".to_owned(),
        "needs: { sign: passed }, command: x".to_owned(),
        "needs: { sign: succeeded }, command: x".to_owned(),
        "needs: veto, run: 'echo ${{ has(steps.veto.why) ? steps.veto.why : 0 }}'".to_owned(),
        "needs: [one, three, test], command: x".to_owned(),
    ];
    for keys in right {
        assert_eq!(check(&format!("{BEFORE}  it: {{ {keys} }}")), Ok(String::new()), "{keys}");
    }
}

#[test]
fn a_scheduled_cached_step_without_a_date_gets_a_warning() {
    let warns = |keys: &str| {
        let trigger = "trigger: { every: 24h, inputs: { day: '${{ trigger.date }}' } }";
        let file = format!("inputs: {{ day: string }}\n{trigger}\nsteps: {{ it: {{ {keys} }} }}");
        check(&file).unwrap().contains("steps.it.cache: the step mentions no date")
    };
    assert!(warns("cache: true, run: ./load.sh"));
    assert!(warns(r#"cache: true, run: ./load.sh, when: 'trigger.date != ""'"#));
    assert!(!warns("run: ./load.sh"));
    for date in ["$ORCH_TRIGGER_DATE", "${{ trigger.time }}", "${{ inputs.day }}"] {
        assert!(!warns(&format!("cache: true, run: './load.sh {date}'")), "{date}");
    }
}

#[test]
fn passed_of_an_approval_that_continues_gets_a_warning() {
    let steps = "ok: { gate: approve, else: continue }, it: { needs: { ok: passed }, command: x }";
    let found = check(&format!("steps: {{ {steps} }}")).unwrap();
    assert!(found.contains("it also runs if nobody answers ok"), "{found}");
}
