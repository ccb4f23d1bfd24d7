use super::*;

fn render(source: &str) -> Result<String, TemplateError> {
    let random: Random =
        Arc::new(|bytes| (0..=255).cycle().zip(bytes).for_each(|(i, byte)| *byte = i));
    let environment = Environment { now_ms: 1_798_506_852_376, random };
    Template::parse(source)?.render(&[("RoleName", "t-role"), ("Name", "Zoë")], &environment)
}

/// The expected texts are those that Vault 2.0.1 renders.
#[test]
fn functions_match_vault() {
    let cases = [
        (r#"{{"abcdefghijklmnop" | truncate_sha256 12}}"#, "abcdc1bd5d19"),
        (r#"{{"a" | sha256}}"#, "ca978112ca1bbdcafac231b39a23dc4da786eff8147c4e72b9807785afee48bb"),
        (r#"{{"a?" | base64}} {{"a-b-" | replace "-" "_"}}"#, "YT8= a_b_"),
        (r#"{{printf "%s|%.3s|%5s" unix_time .RoleName "x"}}"#, "1798506852|t-r|    x"),
        (r#"{{timestamp "2006-01-02T15:04:05.000Z07:00"}}"#, "2026-12-29T01:14:12.376Z"),
        (
            r#"{{timestamp "Mon Jan _2 3:4:5pm -0700 MST 002 Month _2006"}}"#,
            "Tue Dec 29 1:14:12am +0000 UTC 363 Month _2026",
        ),
        (
            r#"{{printf "%T|%#q|%+05d|%d|%[1]x" .Name "a" 7 "b"}}"#,
            "string|`a`|+0007|%!d(string=b)|5a6fc3ab",
        ),
        (" {{.RoleName}}\n", " t-role\n"),
    ];
    for (source, expected) in cases {
        assert_eq!(render(source).unwrap(), expected, "{source}");
    }
}

#[test]
fn time_and_randomness_come_from_the_environment() {
    assert_eq!(render("{{unix_time_millis}}").unwrap(), "1798506852376");
    assert_eq!(render("{{uuid}}").unwrap(), "00010203-0405-4607-8809-0a0b0c0d0e0f");
    let random = render("{{random 20}}").unwrap();
    assert!(random.len() == 20 && random.chars().all(|c| c.is_ascii_alphanumeric()), "{random}");
}

#[test]
fn truncation_keeps_characters_whole() {
    assert_eq!(render("{{.Name | truncate 3 | uppercase}}").unwrap(), "ZO");
    assert_eq!(render("{{.Name | truncate 4 | lowercase}}").unwrap(), "zoë");
}

#[test]
fn mistakes_are_named() {
    let cases = [
        ("{{nothing}}", "nothing"),
        ("{{.Nothing}}", "Nothing"),
        ("{{random 0}}", "random takes a length"),
        ("{{truncate 3}}", "truncate takes 2 arguments"),
        ("{{uppercase 3}}", "uppercase takes a string"),
        ("{{.Name | truncate_sha256 8}}", "from 9"),
        ("{{if}}", "template"),
    ];
    for (source, expected) in cases {
        let error = render(source).unwrap_err().to_string();
        assert!(error.contains(expected), "{source}: {error}");
    }
}

#[test]
fn time_and_memory_are_bounded() {
    for source in [
        r#"{{$x := "a"}}{{range 200}}{{$x = print $x $x}}{{end}}"#,
        r#"{{$x := "\\"}}{{range 200}}{{$x = js $x}}{{end}}"#,
        r#"{{$x := random 4000}}{{replace "" $x $x}}"#,
        "{{range 1000000000}}{{end}}",
        "{{range 200}}{{random 100}}{{end}}",
        "{{random 1000000000}}",
        r#"{{define "a"}}{{template "a"}}{{template "a"}}{{end}}{{template "a"}}"#,
        r#"{{template ""}}"#,
        &"a".repeat(TEXT_BYTES_MAX + 1),
    ] {
        assert!(render(source).is_err(), "{source}");
    }
}

#[test]
fn work_without_output_is_bounded() {
    let many = " $x".repeat(1000);
    for source in [
        "{{range 200}}{{$x := random 4000}}{{end}}".to_owned(),
        format!("{{{{$x := random 4000}}}}{{{{printf ``{many}}}}}"),
    ] {
        assert!(render(&source).unwrap_err().to_string().contains("processed bytes"), "{source}");
    }
    assert_eq!(render("{{range 256}}{{random 8 | lowercase}}{{end}}").unwrap().len(), 2048);
}

/// The library's parser does not limit `else if`, so only the length of the source does.
#[test]
fn the_deepest_templates_fit_into_half_a_stack() {
    let deepest = || {
        let chain = "{{else if 0}}".repeat((TEXT_BYTES_MAX - 24) / 13);
        let error = render(&format!("{{{{if 0}}}}{chain}{{{{else}}}}a{{{{end}}}}")).unwrap_err();
        assert!(error.to_string().contains("recursion limit"), "{error}");
        let parentheses = ["{{", &"(".repeat(2000), "1", &")".repeat(2000), "}}"].concat();
        for source in [parentheses, "{{if 1}}".repeat(500)] {
            assert!(render(&source).unwrap_err().to_string().contains("depth"));
        }
    };
    std::thread::Builder::new().stack_size(1 << 20).spawn(deepest).unwrap().join().unwrap();
}

#[test]
fn large_precisions_are_refused_before_formatting() {
    for call in [
        r#""%.65535e" 1.5"#,
        r#""%999999s" "a""#,
        r#""%s%+.65535g" "a" 0.001"#,
        r#""%.*e" 65535 1.5"#,
    ] {
        let error = render(&format!("{{{{printf {call}}}}}")).unwrap_err().to_string();
        assert!(error.contains("printf produces more than 4096 bytes"), "{call}: {error}");
    }
    let source = r#"{{printf "%.2e|%*d|v1.20261229|%d" 1.5 3 7 42}}"#;
    assert_eq!(render(source).unwrap(), "1.50e+00|  7|v1.20261229|42");
}

#[test]
fn no_template_panics() {
    let pieces: Vec<_> = r#"{{~}}~{{-~-}}~ ~ ~(~)~|~"~'~`~\~\x~\u~\7~é~😀~$~$x~:=~.~.Name~/*~*/~0~0x~1e~-~9~_~i~,~nil~if ~else~end~range ~slice ~index ~len ~eq ~printf "%~c~q~U~x~#~[~]~*~" ~-9223372036854775808"#
        .split('~')
        .collect();
    let mut state = 1_u64;
    let mut below = |limit: usize| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        usize::try_from(state >> 33).unwrap() % limit
    };
    for _ in 0..20_000 {
        let action: String = (0..=below(7)).map(|_| pieces[below(pieces.len())]).collect();
        for source in [format!("{{{{{action}}}}}"), format!("{{{{printf `%{action}` -1 .Name}}}}")]
        {
            let outcome = std::panic::catch_unwind(|| render(&source).err().map(|e| e.to_string()));
            assert!(outcome.is_ok_and(|e| e.is_none_or(|e| !e.contains("panic"))), "{source}");
        }
    }
}
