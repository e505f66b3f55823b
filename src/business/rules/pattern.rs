//! Regular expressions in a subset of the syntax of RE2, which CEL uses.
//!
//! A pattern is compiled to a small program, and all its paths advance through the text together
//! (Thompson's construction). The time is therefore linear in the text, whatever the pattern is.
//! Characters are code points and the classes such as `\w` are ASCII, so no table of Unicode is
//! involved. The steps of a match depend on the program, so the translation must not change.

use crate::rejection::Failure;
use crate::steps::Steps;

const INSTRUCTIONS_MAX: usize = 2048;
/// The most groups inside each other. It bounds the recursion of the compiler.
const NESTING_MAX: usize = 32;
/// The highest count in a repetition, as in RE2.
const COUNT_MAX: usize = 1000;
/// The instructions that one step writes or visits.
const INSTRUCTIONS_PER_STEP: usize = 4;
const CODE_POINT_MAX: u32 = 0x10_ffff;

const TOO_LARGE: &str = "it is too large: use lower counts, or check the length with size()";
const BAD_COUNT: &str = "write a count as {2}, {2,} or {2,5} with at most 1000, or a brace as \\{";
const BAD_ESCAPE: &str = "it has an escape that rules do not support";

/// The first and the last code point of a range.
type Range = [u32; 2];
type Compiled<T> = Result<T, &'static str>;

/// A target is relative to its instruction, so that a part of a program can be copied.
#[derive(Clone, Copy, Debug)]
enum Instruction {
    /// Consumes a character of the class with this index.
    Class(u32),
    /// Continues both at the next instruction and at the target.
    Fork(i32),
    Jump(i32),
    Start,
    End,
}

#[derive(Debug, Default)]
pub(crate) struct Pattern {
    program: Vec<Instruction>,
    /// The sorted, disjoint ranges of each class.
    classes: Vec<Vec<Range>>,
    /// The number of instructions that the compiler has written, including copies.
    written: usize,
    /// For each instruction, the last round that has visited it. Each character is one round.
    visited: Vec<u64>,
    round: u64,
}

impl Pattern {
    /// Compiles `source`, or returns advice for its author.
    pub(crate) fn compile(source: &str) -> Compiled<Self> {
        let mut compiler = Compiler {
            rest: source,
            pattern: Self::default(),
        };
        let program = compiler.alternatives(0)?;
        if !compiler.rest.is_empty() {
            return Err("it closes a group that it has not opened");
        }

        Ok(Self {
            visited: vec![0; program.len()],
            program,
            ..compiler.pattern
        })
    }

    /// Returns the steps that compiling has taken, for a source of this length.
    pub(crate) fn cost(&self, source_bytes: usize) -> u64 {
        (4 + 2 * source_bytes + self.written / INSTRUCTIONS_PER_STEP) as u64
    }

    /// Returns the memory that the pattern counts for.
    pub(crate) fn memory_bytes(&self) -> usize {
        16 * self.program.len() + 64 * self.classes.len()
    }

    /// Returns whether the pattern matches any part of `text`.
    pub(crate) fn is_in(&mut self, text: &str, steps: &mut Steps) -> Result<bool, Failure> {
        let mut characters = text.chars();
        let mut is_start = true;
        let mut current = Vec::new();
        let mut next = Vec::new();

        loop {
            let character = characters.next();
            let mut visits = 0;
            let mut is_found = false;
            self.round += 1;
            current.push(0);
            while let Some(at) = current.pop() {
                visits += 1;
                let Some(instruction) = self.program.get(at) else {
                    is_found = true;
                    continue;
                };
                if std::mem::replace(&mut self.visited[at], self.round) == self.round {
                    continue;
                }

                let target = |offset: i32| at.wrapping_add_signed(offset as isize);
                match *instruction {
                    Instruction::Class(index) => {
                        let class = &self.classes[index as usize];
                        if character.is_some_and(|character| contains(class, character.into())) {
                            next.push(at + 1);
                        }
                    }
                    Instruction::Fork(offset) => current.extend([at + 1, target(offset)]),
                    Instruction::Jump(offset) => current.push(target(offset)),
                    Instruction::Start if is_start => current.push(at + 1),
                    Instruction::End if character.is_none() => current.push(at + 1),
                    Instruction::Start | Instruction::End => {}
                }
            }

            steps.spend(1 + (visits / INSTRUCTIONS_PER_STEP) as u64)?;
            if is_found || character.is_none() {
                return Ok(is_found);
            }

            std::mem::swap(&mut current, &mut next);
            is_start = false;
        }
    }
}

fn contains(class: &[Range], code_point: u32) -> bool {
    let index = class.partition_point(|[_, last]| *last < code_point);
    class
        .get(index)
        .is_some_and(|[first, _]| *first <= code_point)
}

struct Compiler<'a> {
    rest: &'a str,
    pattern: Pattern,
}

impl Compiler<'_> {
    fn eat(&mut self, text: &str) -> bool {
        let Some(rest) = self.rest.strip_prefix(text) else {
            return false;
        };
        self.rest = rest;
        true
    }

    fn next(&mut self) -> Compiled<char> {
        let character = self.rest.chars().next().ok_or("it ends too early")?;
        self.rest = &self.rest[character.len_utf8()..];
        Ok(character)
    }

    fn append(&mut self, program: &mut Vec<Instruction>, more: &[Instruction]) -> Compiled<()> {
        if program.len() + more.len() > INSTRUCTIONS_MAX {
            return Err(TOO_LARGE);
        }
        self.pattern.written += more.len();
        program.extend_from_slice(more);
        Ok(())
    }

    fn alternatives(&mut self, nesting: usize) -> Compiled<Vec<Instruction>> {
        if nesting > NESTING_MAX {
            return Err("its groups are nested too deeply");
        }

        let mut program = Vec::new();
        let mut exits = Vec::new();
        let mut branch = self.sequence(nesting)?;
        while self.eat("|") {
            self.append(&mut program, &[Instruction::Fork(branch.len() as i32 + 2)])?;
            self.append(&mut program, &branch)?;
            exits.push(program.len());
            self.append(&mut program, &[Instruction::Jump(0)])?;
            branch = self.sequence(nesting)?;
        }

        self.append(&mut program, &branch)?;
        for exit in exits {
            program[exit] = Instruction::Jump((program.len() - exit) as i32);
        }
        Ok(program)
    }

    fn sequence(&mut self, nesting: usize) -> Compiled<Vec<Instruction>> {
        let mut program = Vec::new();
        while !self.rest.is_empty() && !self.rest.starts_with(['|', ')']) {
            let atom = self.atom(nesting)?;
            let (min, max) = self.count()?;
            // Repeating nothing would take time that the size of the program does not bound.
            if atom.is_empty() {
                continue;
            }

            let length = atom.len() as i32;
            for _ in 0..min {
                self.append(&mut program, &atom)?;
            }
            let Some(max) = max else {
                self.append(&mut program, &[Instruction::Fork(length + 2)])?;
                self.append(&mut program, &atom)?;
                self.append(&mut program, &[Instruction::Jump(-length - 1)])?;
                continue;
            };
            // Each optional copy can skip all the remaining ones, so that few paths are alive.
            for left in (1..=max - min).rev() {
                let skip = Instruction::Fork(left as i32 * (length + 1));
                self.append(&mut program, &[skip])?;
                self.append(&mut program, &atom)?;
            }
        }
        Ok(program)
    }

    /// Reads how often the previous atom must occur, and how often it may.
    fn count(&mut self) -> Compiled<(usize, Option<usize>)> {
        let count = if self.eat("*") {
            (0, None)
        } else if self.eat("+") {
            (1, None)
        } else if self.eat("?") {
            (0, Some(1))
        } else if self.eat("{") {
            let (inside, rest) = self.rest.split_once('}').ok_or(BAD_COUNT)?;
            self.rest = rest;
            let (min, max) = inside.split_once(',').unwrap_or((inside, inside));
            let min = count_in(min, 0)?;
            if max.is_empty() {
                (min, None)
            } else {
                (min, Some(count_in(max, min)?))
            }
        } else {
            return Ok((1, Some(1)));
        };

        // A lazy repetition matches the same texts.
        self.eat("?");
        Ok(count)
    }

    fn atom(&mut self, nesting: usize) -> Compiled<Vec<Instruction>> {
        let class = match self.next()? {
            '^' => return Ok(vec![Instruction::Start]),
            '$' => return Ok(vec![Instruction::End]),
            '(' => {
                if self.eat("?") && !self.eat(":") {
                    return Err("rules have no flags, named groups or look-around");
                }
                let group = self.alternatives(nesting + 1)?;
                let _closing = self.next()?;
                return Ok(group);
            }
            '*' | '+' | '?' => return Err("it has a repetition with nothing to repeat"),
            '{' => return Err(BAD_COUNT),
            '.' => complement(&[single('\n')]),
            '[' => self.class()?,
            '\\' => self.escape()?,
            character => vec![single(character)],
        };

        let classes = &mut self.pattern.classes;
        classes.push(class);
        Ok(vec![Instruction::Class(classes.len() as u32 - 1)])
    }

    fn class(&mut self) -> Compiled<Vec<Range>> {
        let is_negated = self.eat("^");
        let mut ranges = Vec::new();
        while ranges.is_empty() || !self.eat("]") {
            let item = self.class_item()?;
            if self.rest.starts_with("-]") || !self.eat("-") {
                ranges.extend(item);
                continue;
            }

            match (&item[..], &self.class_item()?[..]) {
                (&[[first, a]], &[[last, b]]) if first == a && last == b && first <= last => {
                    ranges.push([first, last]);
                }
                _ => return Err("it has an invalid range: write a hyphen as \\-"),
            }
        }

        ranges.sort_unstable();
        let others = complement(&ranges);
        Ok(if is_negated {
            others
        } else {
            complement(&others)
        })
    }

    fn class_item(&mut self) -> Compiled<Vec<Range>> {
        match self.next()? {
            '\\' => self.escape(),
            '[' | ']' => Err("write a bracket inside brackets as \\[ or \\]"),
            character => Ok(vec![single(character)]),
        }
    }

    fn escape(&mut self) -> Compiled<Vec<Range>> {
        let letter = self.next()?;
        let bounds: &[u8] = match letter {
            'd' | 'D' => b"09",
            'w' | 'W' => b"09AZ__az",
            's' | 'S' => b"\t\n\x0c\r  ",
            't' => b"\t\t",
            'n' => b"\n\n",
            'r' => b"\r\r",
            _ if letter.is_ascii_punctuation() => return Ok(vec![single(letter)]),
            _ => return Err(BAD_ESCAPE),
        };

        let pairs = bounds.as_chunks::<2>().0.iter();
        let ranges = Vec::from_iter(pairs.map(|pair| pair.map(u32::from)));
        Ok(if letter.is_ascii_uppercase() {
            complement(&ranges)
        } else {
            ranges
        })
    }
}

fn count_in(digits: &str, min: usize) -> Compiled<usize> {
    let is_valid = |count: &usize| (min..=COUNT_MAX).contains(count) && count.to_string() == digits;
    digits.parse().ok().filter(is_valid).ok_or(BAD_COUNT)
}

fn single(character: char) -> Range {
    [character.into(); 2]
}

/// Returns the code points outside `ranges`, which must be sorted but may overlap.
fn complement(ranges: &[Range]) -> Vec<Range> {
    let mut others = Vec::new();
    let mut next = 0;
    for &[first, last] in ranges {
        if first > next {
            others.push([next, first - 1]);
        }
        next = next.max(last + 1);
    }

    if next <= CODE_POINT_MAX {
        others.push([next, CODE_POINT_MAX]);
    }
    others
}
