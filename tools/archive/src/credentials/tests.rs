use super::*;

fn read(content: &str, profile: Option<&str>) -> Result<[String; 2], CredentialsError> {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, content).unwrap();
    let variable = |name: &str| match name {
        PROFILE => profile.map(str::to_owned),
        KEY_ID | SECRET => Some("of-the-environment".to_owned()),
        _ => None,
    };
    let found = BucketCredentials::read(Some(file.path()), &variable)?;
    found.check(&S3Location::default())?;
    Ok([KEY_ID, SECRET].map(|name| found.first(&[name]).unwrap().to_owned()))
}

#[test]
fn s3_credentials_are_parsed_from_env_ini_json_and_csv_formats() {
    for text in [
        "AWS_ACCESS_KEY_ID=id\nAWS_SECRET_ACCESS_KEY=a/b=",
        "# AWS_ACCESS_KEY_ID=old\r\nexport AWS_ACCESS_KEY_ID=\"id\" # ours\r\nAWS_SECRET_ACCESS_KEY='a/b='\r\n",
        "[backup]\naws_access_key_id = id\naws_secret_access_key = a/b=\n",
        "[default]\naws_access_key_id = id\naws_secret_access_key = a/b=\n[other]\naws_access_key_id = x",
        "[default] # ours\naws_access_key_id: id\naws_secret_access_key: a/b=\n; aws_access_key_id = x\n[other]",
        "$Env:AWS_ACCESS_KEY_ID=\"id\"\n$env:AWS_SECRET_ACCESS_KEY = 'a/b='",
        "set AWS_ACCESS_KEY_ID=id\nset AWS_SECRET_ACCESS_KEY=a/b=",
        "set -gx AWS_ACCESS_KEY_ID \"id\"\nset -gx AWS_SECRET_ACCESS_KEY \"a/b=\"",
        "AWS_ACCESS_KEY_ID=id\nAWS_SECRET_ACCESS_KEY=a/b=\n// AWS_ACCESS_KEY_ID=x\nAWS_ACCESS_KEY_ID_2=x",
        r#"{"Version": 1, "AccessKeyId": "id", "SecretAccessKey": "a/b="}"#,
        r#"{"AccessKeyId": "id", "SecretAccessKey": "a\/b=", "SessionToken": "t"}"#,
        "\u{feff}Access key ID,Secret access key\r\nid,a/b=\r\n",
        "User name;Password;Access key ID;Secret access key\nann;;\"id\";\"a/b=\"\n;;;",
    ] {
        assert_eq!(read(text, None).unwrap(), ["id", "a/b="], "{text}");
    }
}

#[test]
fn the_named_profile_is_used_and_no_other() {
    for section in ["backup", "profile backup"] {
        let text = format!(
            "[default]\naws_access_key_id=x\naws_secret_access_key=y\n[{section}]\naws_access_key_id=id\naws_secret_access_key=s"
        );
        assert_eq!(read(&text, Some("backup")).unwrap(), ["id", "s"]);
        let error = read(&text, Some("typo")).unwrap_err();
        assert!(
            matches!(error, CredentialsError::Profile { wanted, found } if wanted == "typo" && found.len() == 2)
        );
    }
}

#[test]
fn an_unusable_credentials_file_gets_an_error_that_names_the_fault_but_leaks_no_secret() {
    let how_to_save = "Save only the lines AWS_ACCESS_KEY_ID=";
    for (text, form) in [
        ("", how_to_save),
        (
            "AWS_ACCESS_KEY_ID=hidden\nAWS_SECRET_ACCESS_KEY=",
            "lack AWS_SECRET_ACCESS_KEY",
        ),
        ("[default]\nsso_session = hidden", how_to_save),
        ("-----BEGIN PRIVATE KEY-----\nhidden", how_to_save),
        ("{\"AccessKeyId\": \"hidden", how_to_save),
        (
            "// the key\n{\n  \"AccessKeyId\": \"hidden\",\n  \"SecretAccessKey\": \"hidden\"\n}",
            how_to_save,
        ),
        (
            "{\"Credentials\": {\"AccessKeyId\": \"hidden\", \"SecretAccessKey\": \"hidden\"}}",
            how_to_save,
        ),
        (
            "AWS_ACCESS_KEY_ID=hidden\nAWS_SECRET_ACCESS_KEY=hidden\nhidden",
            how_to_save,
        ),
        (
            "AWS_ACCESS_KEY_ID=hidden;\nAWS_SECRET_ACCESS_KEY=hidden;",
            "AWS_ACCESS_KEY_ID is invalid",
        ),
        ("User name,Password\nann,hidden", how_to_save),
        (
            "Access key ID,Secret access key\na,hidden\nb,hidden",
            "one row",
        ),
        ("Access key ID,Secret access key", "one row"),
    ] {
        let shown = read(text, None).unwrap_err().to_string();
        assert!(shown.contains(form) && !shown.contains("hidden"), "{shown}");
    }
}
