//! An assembler for the EVM, with the functional notation of Yul.
//!
//! ```text
//! var a b              words of memory, from address 0 on; a name reads one, `a = VALUE` writes it
//! const NAME = 64      a number, which must lie above the variables: it is where free memory begins
//! name:                a label; its name is its address
//! op(first, second)    an instruction; `first` ends up on top of the stack
//! "text"               up to 32 bytes, aligned to the left
//! selector("f(bool)")  the first four bytes of the signature's hash
//! ```

use std::{collections::BTreeMap, iter::Peekable, vec::IntoIter};

use alloy_primitives::{B256, U256, keccak256};

const MLOAD: u8 = 0x51;
const MSTORE: u8 = 0x52;
const JUMPDEST: u8 = 0x5b;
const PUSH0: u8 = 0x5f;
const PUSH2: u8 = 0x61;

/// Returns the opcode and the number of inputs of the instructions that the sources use.
fn instruction(name: &str) -> (u8, usize) {
    match name {
        "add" => (0x01, 2),
        "mul" => (0x02, 2),
        "sub" => (0x03, 2),
        "lt" => (0x10, 2),
        "gt" => (0x11, 2),
        "eq" => (0x14, 2),
        "iszero" => (0x15, 1),
        "and" => (0x16, 2),
        "or" => (0x17, 2),
        "not" => (0x19, 1),
        "shr" => (0x1c, 2),
        "balance" => (0x31, 1),
        "callvalue" => (0x34, 0),
        "calldataload" => (0x35, 1),
        "calldatasize" => (0x36, 0),
        "calldatacopy" => (0x37, 3),
        "returndatasize" => (0x3d, 0),
        "returndatacopy" => (0x3e, 3),
        "blockhash" => (0x40, 1),
        "coinbase" => (0x41, 0),
        "timestamp" => (0x42, 0),
        "number" => (0x43, 0),
        "prevrandao" => (0x44, 0),
        "gaslimit" => (0x45, 0),
        "chainid" => (0x46, 0),
        "basefee" => (0x48, 0),
        "mstore" => (MSTORE, 2),
        "jump" => (0x56, 1),
        "jumpi" => (0x57, 2),
        "gas" => (0x5a, 0),
        "call" => (0xf1, 7),
        "return" => (0xf3, 2),
        "create2" => (0xf5, 4),
        "revert" => (0xfd, 2),
        _ => panic!("there is no instruction {name}"),
    }
}

#[derive(Default)]
struct Assembler {
    code: Vec<u8>,
    variables: Vec<String>,
    constants: BTreeMap<String, usize>,
    labels: BTreeMap<String, usize>,
    /// Places in the code that get the address of a label.
    jumps: Vec<(usize, String)>,
}

type Tokens = Peekable<IntoIter<String>>;

fn tokens(line: &str) -> Tokens {
    let mut tokens = Vec::new();
    for (number, part) in line.split("//").next().unwrap().split('"').enumerate() {
        if number % 2 == 1 {
            tokens.push(format!("\"{part}"));
            continue;
        }
        let spaced = part
            .replace('(', " ( ")
            .replace(')', " ) ")
            .replace(',', " ");
        tokens.extend(spaced.split_whitespace().map(str::to_owned));
    }
    tokens.into_iter().peekable()
}

fn push(value: U256) -> Vec<u8> {
    let bytes = value.to_be_bytes_trimmed_vec();
    [&[PUSH0 + bytes.len() as u8], &bytes[..]].concat()
}

impl Assembler {
    fn address_of(&self, variable: &str) -> Option<Vec<u8>> {
        let number = self.variables.iter().position(|name| name == variable)?;
        Some(push(U256::from(32 * number)))
    }

    fn emit(&mut self, expression: Expression) {
        let code = match expression {
            Expression::Call(name, arguments) if name == "selector" => {
                let [Expression::Atom(signature)] = &arguments[..] else {
                    panic!("a selector takes a signature");
                };
                push(U256::from_be_slice(&keccak256(&signature[1..])[..4]))
            }
            Expression::Call(name, arguments) => {
                let (opcode, inputs) = instruction(&name);
                assert_eq!(arguments.len(), inputs, "arguments of {name}");
                arguments
                    .into_iter()
                    .rev()
                    .for_each(|argument| self.emit(argument));
                vec![opcode]
            }
            Expression::Atom(atom) => {
                if let Some(text) = atom.strip_prefix('"') {
                    push(B256::right_padding_from(text.as_bytes()).into())
                } else if let Some(number) =
                    atom.parse().ok().or(self.constants.get(&atom).copied())
                {
                    push(U256::from(number))
                } else if let Some(address) = self.address_of(&atom) {
                    [address, vec![MLOAD]].concat()
                } else {
                    self.jumps.push((self.code.len() + 1, atom));
                    vec![PUSH2, 0, 0]
                }
            }
        };
        self.code.extend(code);
    }

    fn statement(&mut self, mut tokens: Tokens) {
        let all: Vec<String> = tokens.clone().collect();
        match &all.iter().map(String::as_str).collect::<Vec<_>>()[..] {
            [] => {}
            ["var", ..] => self.variables.extend(tokens.skip(1)),
            ["const", name, "=", number] => {
                let number = number.parse().unwrap();
                assert!(
                    number >= 32 * self.variables.len(),
                    "{name} is among the variables"
                );
                self.constants.insert((*name).to_owned(), number);
            }
            [label] => {
                let label = label.strip_suffix(':').unwrap().to_owned();
                assert_eq!(self.labels.insert(label, self.code.len()), None);
                self.code.push(JUMPDEST);
            }
            [variable, "=", ..] => {
                tokens.nth(1);
                self.emit(Expression::parse(&mut tokens));
                let address = self.address_of(variable).unwrap();
                self.code.extend(address.into_iter().chain([MSTORE]));
            }
            _ => self.emit(Expression::parse(&mut tokens)),
        }
    }
}

enum Expression {
    Atom(String),
    Call(String, Vec<Self>),
}

impl Expression {
    fn parse(tokens: &mut Tokens) -> Self {
        let name = tokens.next().unwrap();
        if tokens.next_if_eq("(").is_none() {
            return Self::Atom(name);
        }
        let mut arguments = Vec::new();
        while tokens.next_if_eq(")").is_none() {
            arguments.push(Self::parse(tokens));
        }
        Self::Call(name, arguments)
    }
}

/// Returns the code of a source, which has one statement on each line.
pub(crate) fn assemble(source: &str) -> Vec<u8> {
    let mut assembler = Assembler::default();
    source
        .lines()
        .for_each(|line| assembler.statement(tokens(line)));
    for (place, label) in &assembler.jumps {
        let address = u16::try_from(assembler.labels[label]).unwrap();
        assembler.code[*place..place + 2].copy_from_slice(&address.to_be_bytes());
    }
    assembler.code
}
