use super::*;
use proptest::prelude::*;

/// Each expression was checked against RE2.
#[test]
fn what_envoy_reads_passes() {
    let read = [
        r"a{,2}",
        r"(a{100}){10}",
        r"^*",
        r"(^)*",
        r"a(?i)*",
        r"(?i)",
        r"(?)",
        r"(?:)",
        r"(?U)a",
        r"(?s-i:a)",
        r"(?m)^",
        r"(?<a>b)",
        r"(?P<a>b)(?P<a>c)",
        r"(?P<é>c)",
        r"\_",
        r"\10",
        r"\0",
        r"\x{41}",
        r"\x41",
        r"\Q(a",
        r"\Qa\E*",
        r"a\Q\E*",
        r"\z",
        r"\A",
        r"\C",
        r"\b*",
        r"\pN",
        r"\PN",
        r"\p{^Greek}",
        r"[]a]",
        r"[^]a]",
        r"[\d-z]",
        r"[a-]",
        r"[-a]",
        r"[a-b-c]",
        r"[[:alpha:]]",
        r"[[:^alpha:]_]",
        r"[[:alpha]",
        r"[[:]",
        r"[\pN]",
        r"{",
        r"a{",
        r"a{x}",
        r"a{02}",
        r"a{2}?",
        r"a??",
        r"a+?",
        r"\v",
        r"\<",
        r"(x{0}){500}",
        r"((x*){1000})",
        r"[a&&b]",
        r"[[a]]",
        r"/v[0-9]+/.*",
    ];
    for pattern in read {
        assert_eq!(Regex::new(pattern).err(), None, "{pattern}");
    }
    let refused = [
        r"/a(b",
        r"a**",
        r"a*?*",
        r"a{2}*",
        r"a{2}{3}",
        r"a{1001}",
        r"a{2,1}",
        r"(a{100}){11}",
        r"((x{2,}){600})",
        r"(*a)",
        r"a|*",
        r"*",
        r"(?i)*",
        r"{2}",
        r"a++",
        r"(?i",
        r"(?-)",
        r"(?--i)",
        r"(?x)a",
        r"(?=a)",
        r"(?!a)",
        r"(?<=a)b",
        r"(?P<a-b>c)",
        r"(?P<Ⓐ>c)",
        r"(?P<a",
        r"(?P=a)",
        r"(?#x)",
        r"\é",
        r"\8",
        r"\1",
        r"\x",
        r"\x{",
        r"\x4",
        r"\x{110000}",
        r"\Q\E*",
        r"\E",
        r"\Z",
        r"\G",
        r"\h",
        r"\u0041",
        r"\cA",
        r"\p",
        r"\p{N",
        r"\p{Nope}",
        r"\p{greek}",
        r"\p{Grek}",
        r"\pX",
        r"[\r-\n]",
        r"[a",
        r"[]",
        r"[^]",
        r"[b-a]",
        r"[a-\d]",
        r"[[:nope:]]",
        r"[\Q]",
        r"[\b]",
        r"[\z]",
        r"a\",
        r"a)",
        r"(a",
        r"(?i:",
    ];
    for pattern in refused {
        assert!(check(pattern, &mut Budget::default()).is_err(), "{pattern}");
    }
}

#[test]
fn matches_as_re2_does() {
    for (pattern, matching, other) in [
        (r"^\w+$", "web_1", "wéb"),
        (r"^[\w-]{1,63}$", "a-b", "a.b"),
        (r"\d", "7", "٣"),
        (r"\s", "\x0c", "\x0b\u{a0}"),
        (r"^\W$", "é", "e"),
        (r"\bb", "éb", "ab"),
        (r"^\Qa.b\E+$", "a.bb", "axb"),
        (r"^/{id}$", "/{id}", "/id"),
        (r"^a{,2}$", "a{,2}", "aa"),
        (r"^[a&&b]$", "&", "c"),
        (r"^[[a]]$", "[]", "a"),
        (r"\<a\>", "<a>", "a"),
        (r"^\101\x42\x{43}$", "ABC", "abc"),
        (r"(?i)^[à-þ]k$", "É\u{212a}", "ek"),
        (r"(?i)[^k]", "j", "K"),
        (r"^(a(?i)b)c$", "aBc", "aBC"),
        (r"^a.b$", "aéb", "a\nb"),
        (r"(?ms)^a.b$", "x\na\nb\ny", "xa\nb"),
        (r"^\pL{1,63}\P{^Greek}$", "éλ", "éa"),
    ] {
        let regex = Regex::new(pattern).unwrap();
        assert!(regex.is_match(matching) && !regex.is_match(other), "{pattern}");
    }
    let whole = Regex::anchored(r"a|\Qb").unwrap();
    assert!(whole.is_match("b") && !whole.is_match("ab"));
}

#[test]
fn every_script_has_a_table() {
    for script in include_str!("scripts.txt").split_whitespace() {
        assert_eq!(check(&format!(r"\p{{{script}}}"), &mut Budget::default()).err(), None);
    }
}

#[test]
fn groups_are_numbered_by_their_opening_parenthesis() {
    let regex = Regex::capturing(r"(x){0}(?P<a>(\w+?)-)(y)?(?:(?U)(.+))", Dialect::Re2).unwrap();
    assert_eq!(regex.captures("db-main"), ["db-m", "", "db-", "db", "", "m"]);
    assert!(regex.captures("db").is_empty());
}

#[test]
fn expensive_expressions_are_refused_by_the_parser() {
    for pattern in [
        r"\pL".repeat(40_000),
        r"\pL{1000}".to_owned(),
        format!("[{}]", r"\pL".repeat(1000)),
        r"(?i)[\x00-\x{10ffff}]".repeat(1000),
        r"(?i)[\s\S]".repeat(10_000),
        format!("({}){{1000}}", "a|".repeat(200)),
        "[[:a]".repeat(20_000),
    ] {
        assert_eq!(check(&pattern, &mut Budget::default()), Err(Error::TooLarge), "{pattern:.30}");
        let legacy = format!("(?x){pattern}");
        assert!(read(&legacy, Dialect::Stored, &mut Budget::default()).is_err(), "{legacy:.30}");
    }
    assert_eq!(Regex::capturing(&"(a)".repeat(5000), Dialect::Re2).err(), Some(Error::TooLarge));
}

#[test]
fn nesting_is_limited() {
    let nested = |n| format!("{}a{}", "(b|c".repeat(n), ")".repeat(n));
    assert!(Regex::capturing(&nested(NESTING_MAX), Dialect::Re2).unwrap().is_match("ccb"));
    assert_eq!(check(&nested(NESTING_MAX + 1), &mut Budget::default()), Err(Error::TooDeep));
    assert_eq!(check(&format!("a{}", "*(?i)".repeat(5000)), &mut Budget::default()), Err(Error::TooDeep));
}

#[test]
fn the_deepest_expressions_compile_on_a_small_stack() {
    let repetitions = ["+", "*", "+?", "{1,}", "{0,1}"].map(|suffix| ("", suffix, 1));
    let groups = [("(", ")", 1), ("(", ")+", 2), ("(a|c", ")", 3), ("(a|c", ")*", 4)];
    let compile_all = move || {
        for (before, after, levels) in repetitions.into_iter().chain(groups) {
            let nested = |n| format!("{}a{}", before.repeat(n), after.repeat(n));
            let deepest = nested(legacy::NESTING / levels);
            assert!(Regex::capturing(&deepest, Dialect::Stored).unwrap().is_match("a"), "{deepest}");
            assert!(legacy::compile(&deepest).unwrap().is_match("a"), "{deepest}");
            assert!(legacy::compile(&nested(legacy::NESTING / levels + 1)).is_err(), "{deepest}");
        }
    };
    std::thread::Builder::new().stack_size(512 << 10).spawn(compile_all).unwrap().join().unwrap();
}

#[test]
fn expressions_stored_by_earlier_releases_still_match() {
    for pattern in [r"(?xi) ^ [\w-]+ $", r"^\p{Alphabetic}+$", r"^\u0077eb$", r"^[a-z]{1,2000}$"] {
        assert!(legacy::accepts(pattern) && Regex::new(pattern).is_err(), "{pattern}");
        let regex = Regex::capturing(pattern, Dialect::Stored).unwrap();
        assert!(regex.is_match("web") && !regex.is_match("w b"), "{pattern}");
    }
    assert!(!legacy::accepts(r"\w{1,32}") && !legacy::accepts(r"\Qa\E"));
}

proptest! {
    #[test]
    fn whatever_passes_the_check_compiles(text in "[\\\\(\\[?P<>:{}0-9,*|\\])^a-cxQEBiéd-]{0,24}") {
        let compiled = Regex::capturing(&text, Dialect::Stored).map(|regex| regex.captures("aéb-1"));
        prop_assert!(compiled.is_ok() || check(&text, &mut Budget::default()).is_err());
    }
}

#[test]
fn every_match_is_replaced() {
    let replace = |regex, text, with| Regex::capturing(regex, Dialect::Re2).unwrap().replace_all(text, with);
    assert_eq!(replace("^/users/([0-9]+)$", "/users/7", r"/p/\1\\\2"), r"/p/7\");
    assert_eq!(replace("o", "/foo/é", r"\0\0"), "/foooo/é");
}
