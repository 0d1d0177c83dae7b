use super::*;

const ADMINISTRATOR: Address = Address::repeat_byte(1);
const SENDER: Address = Address::repeat_byte(2);
const DEPLOYER: Address = Address::repeat_byte(3);

fn roles(senders: &[Address], deployers: &[Address]) -> Vec<(Address, AccountRole)> {
    let text = |accounts: &[Address]| accounts.iter().map(Address::to_string).collect();
    let args = PermissionArgs {
        administrators: text(&[ADMINISTRATOR]),
        senders: text(senders),
        deployers: text(deployers),
    };
    args.members(&WalletArgs { wallet_dir: None })
        .unwrap()
        .roles()
        .into_iter()
        .collect()
}

#[test]
fn an_omitted_role_list_does_not_restrict_that_right() {
    let administrator = (ADMINISTRATOR, AccountRole::Administrator);
    let all = |role| (Address::ZERO, role);
    assert_eq!(roles(&[], &[]), [all(AccountRole::Deployer), administrator]);
    assert_eq!(
        roles(&[SENDER], &[]),
        [administrator, (SENDER, AccountRole::Deployer)]
    );
    assert_eq!(
        roles(&[], &[DEPLOYER]),
        [
            all(AccountRole::Sender),
            administrator,
            (DEPLOYER, AccountRole::Deployer)
        ]
    );
    assert_eq!(
        roles(&[SENDER], &[DEPLOYER]),
        [
            administrator,
            (SENDER, AccountRole::Sender),
            (DEPLOYER, AccountRole::Deployer)
        ]
    );
}
