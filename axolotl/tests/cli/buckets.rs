//! The settings with which commands reach a bucket.

use tokio::{
    io::{AsyncBufReadExt, BufReader},
    net::TcpListener,
};

use crate::tool::Home;

#[tokio::test]
async fn config_check_refuses_credentials_that_the_archiver_cannot_use() {
    let mut home = Home::new();
    home.write("pass", "secret\n");
    home.set("BACKUP_URL", "s3://pond/chain?endpoint=http://127.0.0.1:1");
    home.set("BACKUP_PASSWORD_FILE", "pass");
    home.set("BACKUP_CREDENTIALS_FILE", "key");
    home.set("AWS_PROFILE", "backup");
    for check in ["config check", "config check --role registry"] {
        home.write(
            "key",
            "\u{feff}Access key ID,Secret access key\r\nid,secret\r\n",
        );
        home.succeed(check).await;
        for (text, cause) in [
            (
                "[profile backup]\nsso_session = work",
                "Save only the lines AWS_ACCESS_KEY_ID=",
            ),
            (
                "[default]\naws_access_key_id=id\naws_secret_access_key=secret",
                "no profile \"backup\"",
            ),
        ] {
            home.write("key", text);
            home.fail(check, 2, &["BACKUP_CREDENTIALS_FILE", cause])
                .await;
        }
    }
}

#[tokio::test]
async fn the_proxy_of_a_settings_file_is_used() {
    let home = Home::new();
    home.write("pass", "secret\n");
    home.write("key", "AWS_ACCESS_KEY_ID=id\nAWS_SECRET_ACCESS_KEY=secret");
    for command in ["backup list", "backup verify", "restore"] {
        let proxy = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let bucket = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let [address, endpoint] = [&proxy, &bucket].map(|listener| listener.local_addr().unwrap());
        home.write(
            "proxy.toml",
            &format!("https_proxy = \"http://{address}\"\nbackup_credentials_file = \"key\""),
        );
        let words = format!(
            "{command} s3://pond?endpoint=https://{endpoint} --password-file pass --config proxy.toml"
        );
        let request = async {
            let (stream, _) = proxy.accept().await.unwrap();
            BufReader::new(stream).lines().next_line().await.unwrap()
        };
        tokio::select! {
            line = request => assert_eq!(line, Some(format!("CONNECT {endpoint} HTTP/1.1"))),
            _ = bucket.accept() => panic!("{command} went past the proxy"),
            ended = home.run(&words) => panic!("{ended:#?}"),
        }
    }
}
