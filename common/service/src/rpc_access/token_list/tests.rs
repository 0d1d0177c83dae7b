use super::*;

fn names(list: &TokenList) -> Vec<&str> {
    list.tokens
        .iter()
        .map(|token| token.name.as_str())
        .collect()
}

#[test]
fn a_file_with_only_a_secret_defines_a_default_token_that_may_call_every_method() {
    for secret in [
        "a-token-of-clients",
        "#a-token-of-clients",
        "eth_token_of_clients",
    ] {
        let list = TokenList::parse_at_start(&format!(" {secret}\n\n"), TokenFormat::Methods);
        assert_eq!(names(&list), ["default"]);
        let token = list.outgoing().unwrap();
        assert!(token.secret.matches(secret) && token.methods.is_all());
    }
    let extended = TokenList::parse(
        "a-token-of-clients\nshop secret-of-the-shop eth_\n",
        TokenFormat::Methods,
    );
    assert_eq!(names(&extended), ["default", "shop"]);
}

#[test]
fn comments_and_white_space_are_ignored() {
    let list = TokenList::parse(
        "# Partners\r\n\r\n shop\tsecret#of-the-shop  eth_, net_version # until May\r\n\u{feff}007 secret-of-the-admin *",
        TokenFormat::Methods,
    );
    assert!(list.first_fault.is_none(), "{list:?}");
    assert_eq!(names(&list), ["shop", "007"]);
    assert!(list.tokens[0].secret.matches("secret#of-the-shop"));
    assert!(list.tokens[0].methods.allows("net_version"));
    assert_eq!(list.outgoing().unwrap().name, "007");
}

#[test]
fn a_faulty_line_grants_nothing_and_is_named_without_its_secret() {
    for (text, expected) in [
        ("secret-of-the-shop", TokenLineFault::Form),
        ("shop secret-of-the-shop", TokenLineFault::Form),
        ("shop #secret-of-the-shop *", TokenLineFault::Form),
        ("shop eth_getBlockByNumber, eth_call", TokenLineFault::Form),
        ("secret-of-the-shop shop *", TokenLineFault::Name),
        ("sh\"op secret-of-the-shop *", TokenLineFault::Name),
        (
            "shop secret-of *",
            TokenLineFault::Secret(InvalidBearerToken),
        ),
        (
            "shop secret-of-the-shop eth",
            TokenLineFault::Methods(InvalidMethodList),
        ),
        ("shop secret-of-the-admin *", TokenLineFault::Repeated),
    ] {
        let list = TokenList::parse(
            &format!("admin secret-of-the-admin *\n\n{text}\n"),
            TokenFormat::Methods,
        );
        assert_eq!(names(&list), ["admin"], "{text}");
        assert!(!format!("{list:?}").contains("secret-of"));
        assert_eq!(
            list.first_fault.unwrap().to_string(),
            format!("line 3: {expected}")
        );
    }
}

#[test]
fn the_number_of_tokens_is_bounded() {
    let lines: Vec<String> = (0..=MAX_TOKENS)
        .map(|n| format!("n{n} {n:016} *"))
        .collect();
    let list = TokenList::parse(&lines.join("\n"), TokenFormat::Methods);
    assert_eq!(
        (list.tokens.len(), list.first_fault.is_some()),
        (MAX_TOKENS, true)
    );
}

#[test]
fn in_the_plain_token_format_only_a_star_or_a_comment_may_follow_the_secret() {
    let valid =
        "the-first-secret-alone\nann the-old-secret-of-ann # laptop\nann the-new-secret-of-ann *\n";
    assert!(
        TokenList::parse(valid, TokenFormat::Plain)
            .first_fault
            .is_none()
    );
    for (text, expected) in [
        ("bob the-secret-of-bob eth_", TokenLineFault::PlainForm),
        ("bob the-secret-of-bob * *", TokenLineFault::PlainForm),
        ("the-secret-of-bob", TokenLineFault::PlainForm),
        ("the-secret-of-bob *", TokenLineFault::Name),
        ("bob *", TokenLineFault::Form),
    ] {
        let list = TokenList::parse(&format!("{valid}{text}"), TokenFormat::Plain);
        let names: Vec<&str> = list
            .tokens
            .iter()
            .map(|token| token.name.as_str())
            .collect();
        assert_eq!(names, ["default", "ann", "ann"]);
        assert!(
            matches!(list.first_fault, Some(TokenFileFault::Line { line: 4, fault }) if fault == expected),
            "{text}"
        );
    }
}
