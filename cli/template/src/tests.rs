//! Renders templates and checks the results.

use crate::{FieldMatching, RenderLimits, Template, TemplateError, Value, api::ApiObjectKind};

fn data() -> serde_json::Value {
    serde_json::json!({
        "Id": "0123456789abcdef", "Name": "/web", "State": {"Running": true, "ExitCode": 0, "Pid": 4711},
        "Config": {"Cmd": ["sh", "-c", "x"], "Labels": {"a.b": "c", "team": "red"}, "Env": null},
        "Ports": {"80/tcp": [{"HostIp": "0.0.0.0", "HostPort": "8080"}], "90/udp": null},
        "Size": 1.5, "Big": 1e21, "Empty": [], "Text": "a,b,c"
    })
}

fn shown(result: Result<String, TemplateError>) -> Result<String, String> {
    result.map_err(|err| match &err.unknown {
        Some(unknown) => format!("{err} [{}]", unknown.otherwise),
        None => err.to_string(),
    })
}

fn render(template: &str) -> Result<String, String> {
    shown(Template::parse(template).and_then(|template| template.render(&Value::from(data()))))
}

#[test]
fn common_templates_render_correctly() {
    for (template, want) in [
        ("{{.Id}}", "0123456789abcdef"),
        ("{{.ID}} {{.State.Pid}}", "0123456789abcdef 4711"),
        ("{{ .State.Running }}|{{.Size}}|{{.Big}}", "true|1.5|1e+21"),
        ("{{.Config.Cmd}} {{.Config.Labels}}", "[sh -c x] map[a.b:c team:red]"),
        ("{{json .Config.Cmd}} {{json .State}}", r#"["sh","-c","x"] {"ExitCode":0,"Pid":4711,"Running":true}"#),
        ("{{index .Config.Labels \"a.b\"}}", "c"),
        ("{{(index (index .Ports \"80/tcp\") 0).HostPort}}", "8080"),
        ("{{index .Config.Cmd 1}}", "-c"),
        ("{{range .Config.Cmd}}<{{.}}>{{end}}", "<sh><-c><x>"),
        ("{{range $i, $w := .Config.Cmd}}{{if $i}}, {{end}}{{$i}}={{$w}}{{end}}", "0=sh, 1=-c, 2=x"),
        ("{{range $p, $b := .Ports}}{{$p}}{{range $b}}->{{.HostPort}}{{end}} {{end}}", "80/tcp->8080 90/udp "),
        ("{{range .Empty}}x{{else}}none{{end}}", "none"),
        ("{{if .State.Health}}{{.State.Health.Status}}{{else}}no check{{end}}", "no check"),
        ("{{with .Config.Labels}}{{.team}}{{end}}", "red"),
        ("{{if eq .Name \"/web\" \"/db\"}}a{{else if .X}}b{{else}}c{{end}}", "a"),
        ("{{if .X}}a{{else if .Name}}b{{else}}c{{end}}d", "bd"),
        ("{{if .X}}a{{else with .Name}}{{.}}{{end}}", "/web"),
        ("{{if and .State.Running (gt .State.Pid 1)}}up{{end}}", "up"),
        ("{{if or .Nope (not .State.Running)}}x{{else}}y{{end}}", "y"),
        (
            "{{and 1 0 (index .Empty 5)}} {{or 0 2 (index .Empty 5)}} {{5 | and 1}} {{5 | or 3}} {{or 0 \"\"}}|",
            "0 2 5 3 |",
        ),
        ("{{join .Config.Cmd \" \"}} {{.Name | upper}} {{len .Config.Cmd}}", "sh -c x /WEB 3"),
        ("{{range split .Text \",\"}}{{.}};{{end}}", "a;b;c;"),
        (
            "{{truncate .Id 12}} {{slice .Id 0 4}} {{title \"ab cd\"}} {{pad \"x\" 1 2}}|",
            "0123456789ab 0123 Ab Cd  x  |",
        ),
        ("{{printf \"%-6s|%5d|%05.2f|%q|%x\" .Name .State.Pid .Size \"q\" 255}}", "/web  | 4711|01.50|\"q\"|ff"),
        ("{{$x := .Name}}{{$x}}{{println .Name 1}}", "/web/web 1\n"),
        ("a {{- /* nothing */ -}} b {{- .Name -}}  c", "ab/webc"),
        ("{{.Config.Env}}|{{html \"<a>\"}}|{{js \"'\"}}", "<no value>|&lt;a&gt;|\\'"),
        ("{{range .Config.Cmd}}{{if eq . \"-c\"}}{{break}}{{end}}{{.}}{{end}}", "sh"),
        ("{{range .Config.Cmd}}{{with .}}{{if eq . \"-c\"}}{{continue}}{{end}}{{.}}{{end}}{{end}}.", "shx."),
        ("{{range $i := 3}}{{range $j := 2}}{{$i}}{{$j}} {{end}}{{end}}", "00 01 10 11 20 21 "),
        ("{{$x := 1}}{{range .Config.Cmd}}{{$x = .}}{{end}}{{$x}}{{with $x := 2}}{{$x}}{{end}}{{$x}}", "x2x"),
        ("{{\"\\t\\u00e9`\"}}{{`raw\\n`}}{{'a'}}", "\té`raw\\n97"),
        ("{{printf \"%q %x\" (split \"a b,c\" \",\") (split \"a\" \",\")}}", "[\"a b\" \"c\"] [61]"),
        ("{{.Name | printf \"%s-%s\" \"x\"}}", "x-/web"),
        ("{{range $.Config.Cmd}}{{$.Name}}{{end}}", "/web/web/web"),
        (
            "{{define \"a\"}}<{{.}}>{{end}}{{template \"a\" .Name}}{{block \"b\" 1}}{{.}}{{end}}{{template \"a\"}}",
            "</web>1<<no value>>",
        ),
    ] {
        assert_eq!(render(template).as_deref(), Ok(want), "{template}");
    }
}

#[test]
fn invalid_templates_report_descriptive_errors() {
    for (template, want) in [
        (
            "{{.Nmae}}",
            "template column 3: there is no field .Nmae \
             [available fields: Big, Config, Empty, Id, Name, Ports, Size, State, Text]",
        ),
        ("{{.Name", "template column 1: the action is not closed: }} is missing"),
        ("{{if .Name}}x", "template column 14: the if is not closed: {{end}} is missing"),
        ("x{{end}}", "template column 2: end without a matching if, with or range"),
        ("{{else}}", "template column 1: else without a matching if, with or range"),
        ("{{if 1}}{{else}}{{else}}{{end}}", "template column 17: unexpected else"),
        ("{{Name}}", "template column 3: there is no function \"Name\" [fields start with a dot: .Name]"),
        ("{{\"a}}", "template column 3: the text is not closed: \" is missing"),
        ("{{.Name.First}}", "template column 8: text has no field .First"),
        ("{{index .Config.Cmd 9}}", "template column 3: index: 9 is out of range: there are 3 entries"),
        ("{{(.Name}}", "template column 3: ) is missing"),
        ("{{.Name)}}", "template column 8: unexpected )"),
        ("{{}}", "template column 1: a value is missing"),
        ("{{()}}", "template column 3: a value is missing"),
        ("{{| .Name}}", "template column 3: missing value before |"),
        ("{{range .Name}}{{end}}", "template column 1: cannot range over text"),
        ("{{template \"x\"}}", "template column 1: template \"x\" not defined"),
        ("{{break}}", "template column 1: break outside a range"),
        ("{{$y}}", "template column 3: undefined variable $y"),
        ("{{if $x := 1}}{{end}}{{$x}}", "template column 24: undefined variable $x"),
        ("{{lt .Name 1}}", "template column 3: lt: text and a number cannot be ordered"),
        ("{{.Name 1}}", "template column 3: text takes no arguments"),
        ("{{1 2}}", "template column 3: this is not a function"),
        ("{{#}}", "template column 3: unexpected '#'"),
    ] {
        assert_eq!(render(template).unwrap_err(), want, "{template}");
    }
}

/// All fields of the API exist, whether or not they are set. The expected results are those of Docker's own client.
#[test]
fn fields_that_are_not_set_are_empty() {
    let render = |kind, json: serde_json::Value, template: &str| {
        shown(Template::parse(template).and_then(|template| template.render_object(kind, json)))
    };
    let container = serde_json::json!({
        "Id": "abc", "State": {"Health": {}},
        "Config": {"Healthcheck": {"Interval": 1_500_000_000, "Test": ["a"]}},
        "HostConfig": {
            "Init": false, "Ulimits": [{"Name": "nofile", "Soft": 1, "Hard": 2}], "CpuShares": 5,
            "BlkioWeightDevice": [{"Path": "/x", "Weight": 3}], "PortBindings": {"80/tcp": [{"HostPort": "1"}]}
        },
        "NetworkSettings": {"Ports": {"80/tcp": [{}]}, "Networks": {"a": {"IPAMConfig": {}}}}
    });
    for (template, want) in [
        ("{{.Config.User}}|{{.Config.Labels}}|{{.Config.Entrypoint}}", "|map[]|[]"),
        ("{{json .Config.Labels}} {{json .Config.Entrypoint}} {{json .SizeRw}}", "null null null"),
        ("[{{index .Config.Labels \"x\"}}] {{.Config.Labels.x}} {{len .Config.Env}}", "[] <no value> 0"),
        ("{{.Config.Healthcheck}} {{.Config.Healthcheck.Interval}}", "{[a] 1.5s 0s 0s 0s 0} 1.5s"),
        ("{{.HostConfig.RestartPolicy}} {{.HostConfig.ConsoleSize}} {{.HostConfig.PidsLimit}}", "{ 0} [0 0] <nil>"),
        ("{{.HostConfig.Ulimits}} {{.HostConfig.BlkioWeightDevice}}", "[nofile=1:2] [/x:3]"),
        ("{{.HostConfig.PortBindings}} {{.HostConfig.Init}}", "map[80/tcp:[{ 1}]] false"),
        ("{{.GraphDriver}} {{json .GraphDriver}}", "{map[] } {\"Data\":null,\"Name\":\"\"}"),
        ("{{index .NetworkSettings.Networks \"x\"}} {{.NetworkSettings.Networks.x.IPAddress}}", "<nil> <no value>"),
        ("{{.ContainerJSONBase.ID}} {{.State.Health.Status | printf \"%q\"}}", "abc \"\""),
        // With the names in JSON, Docker's client prints only what the JSON contains.
        ("{{.Id}} {{.Config.Healthcheck}}", "abc map[Interval:1500000000 Test:[a]]"),
        ("{{index .HostConfig.PortBindings \"80/tcp\"}} {{.HostConfig.CpuShares}}", "[map[HostPort:1]] 5"),
        // Docker's client fails if a template needs both kinds of names.
        ("{{.Id}} {{.Config.User}} {{.SizeRw}}", "abc  <nil>"),
        (
            "{{json .Config}}",
            "{\"Hostname\":\"\",\"Domainname\":\"\",\"User\":\"\",\"AttachStdin\":false,\"AttachStdout\":false,\
             \"AttachStderr\":false,\"Tty\":false,\"OpenStdin\":false,\"StdinOnce\":false,\"Env\":null,\"Cmd\":null,\
             \"Healthcheck\":{\"Test\":[\"a\"],\"Interval\":1500000000},\"Image\":\"\",\"Volumes\":null,\"WorkingDir\":\"\",\
             \"Entrypoint\":null,\"OnBuild\":null,\"Labels\":null}",
        ),
    ] {
        assert_eq!(render(ApiObjectKind::Container, container.clone(), template).as_deref(), Ok(want), "{template}");
    }
    for (template, want) in [
        ("{{.Nope}}", "there is no field .Nope"),
        ("{{if .State.Nope}}{{end}}", "there is no field .Nope"),
        ("{{.State.Health.Nope}}", "there is no field .Nope"),
        ("{{.HostConfig.PidsLimit.X}}", "cannot read .X: the value before it is not set"),
        ("{{index .Config.Env 0}}", "0 is out of range: there are 0 entries"),
    ] {
        let error = render(ApiObjectKind::Container, container.clone(), template).unwrap_err();
        assert!(error.contains(want), "{template}: {error}");
    }
    let config = serde_json::json!({
        "ID": "x", "CreatedAt": "2024-05-06T07:08:09.123400Z", "UpdatedAt": "2024-05-06T07:08:09+02:00",
        "Version": {"Index": 7}, "Spec": {"Name": "n", "Data": "aGVsbG8="}
    });
    for (template, want) in [
        ("{{.CreatedAt}}|{{.UpdatedAt}}", "2024-05-06 07:08:09.1234 +0000 UTC|2024-05-06 07:08:09 +0200 +0200"),
        ("{{.Version}} {{.Version.Index}} {{.Spec}}", "7 7 {{n map[]} [104 101 108 108 111] <nil>}"),
        ("{{printf \"%s\" .Spec.Data}} {{json .Spec.Data}} {{.Spec.Labels}}", "hello \"aGVsbG8=\" map[]"),
        ("{{json .Spec.Templating}}", "null"),
        ("{{json .Spec}}", "{\"Name\":\"n\",\"Labels\":null,\"Data\":\"aGVsbG8=\"}"),
    ] {
        assert_eq!(render(ApiObjectKind::Config, config.clone(), template).as_deref(), Ok(want), "{template}");
    }
}

#[test]
fn deeply_nested_templates_do_not_overflow_the_stack() {
    const NESTING_DEPTH: usize = 2_000;
    let expression = format!("{{{{{}.Name{}}}}}", "(".repeat(NESTING_DEPTH), ")".repeat(NESTING_DEPTH));
    assert_eq!(render(&expression).as_deref(), Ok("/web"));
    for block in ["{{if .Name}}", "{{with $}}", "{{range 1}}", "{{if .X}}{{else}}"] {
        let template = format!("{}{{{{$.Name}}}}{}", block.repeat(NESTING_DEPTH), "{{end}}".repeat(NESTING_DEPTH));
        assert_eq!(render(&template).as_deref(), Ok("/web"), "{block}");
    }
    let chain = format!("{{{{if .X}}}}{}{{{{else}}}}last{{{{end}}}}", "{{else if .X}}".repeat(NESTING_DEPTH));
    assert_eq!(render(&chain).as_deref(), Ok("last"));
    assert!(render(&"{{if .Name}}".repeat(NESTING_DEPTH)).unwrap_err().contains("the if is not closed"));
    assert!(render(&format!("{{{{{}1}}}}", "(".repeat(NESTING_DEPTH))).unwrap_err().contains(") is missing"));
    assert_eq!(
        render("{{define \"a\"}}{{if .}}{{template \"a\" (slice . 1)}}{{end}}.{{end}}{{template \"a\" \"0123\"}}")
            .as_deref(),
        Ok(".....")
    );
}

#[test]
fn runaway_templates_are_stopped_by_limits() {
    let limits = RenderLimits { steps: 100_000, length: 1_000, depth: 1_000 };
    for (template, want) in [
        ("{{define \"a\"}}{{template \"a\"}}{{end}}{{template \"a\"}}", "templates are nested more than 1000 deep"),
        ("{{range 1000}}{{range 1000}}{{end}}{{end}}", "the template takes more than 100000 steps"),
        ("{{range 1000}}ab{{end}}", "the result is longer than 1000 bytes"),
        ("{{$x := \"ab\"}}{{range 20}}{{$x = printf \"%s%s\" $x $x}}{{end}}", "longer than 1000 bytes"),
        ("{{$x := \"ab\"}}{{range 20}}{{$x = print $x $x}}{{end}}", "longer than 1000 bytes"),
        ("{{$x := \"\\\"\"}}{{range 20}}{{$x = json $x}}{{end}}", "longer than 1000 bytes"),
    ] {
        let result = Template::parse(template).unwrap().render_within(&Value::Missing, FieldMatching::Any, limits);
        let error = result.unwrap_err();
        assert!(error.message.contains(want), "{template}: {error}");
    }
}
