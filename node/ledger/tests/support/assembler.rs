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
use revm::bytecode::opcode::{JUMPDEST, MLOAD, MSTORE, OpCode, PUSH0, PUSH2};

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
                let mnemonic = name.replace("prevrandao", "difficulty").to_uppercase();
                let op = (0..=u8::MAX)
                    .filter_map(OpCode::new)
                    .find(|op| op.as_str() == mnemonic);
                let op = op.unwrap_or_else(|| panic!("there is no instruction {name}"));
                assert_eq!(
                    arguments.len(),
                    usize::from(op.inputs()),
                    "arguments of {name}"
                );
                arguments
                    .into_iter()
                    .rev()
                    .for_each(|argument| self.emit(argument));
                vec![op.get()]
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
