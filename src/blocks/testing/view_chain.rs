//! Builds view chains whose steps are certified by the founders of the test genesis.

use consortium_crypto::Domain;

use super::*;

/// The chain under construction: the newest view, its keys by founder, and how it came about.
#[derive(Clone)]
pub struct Builder {
    pub steps: Vec<Step>,
    pub view: View,
    pub keys: [SecretKey; 4],
    pub opened: BlockRef,
}

/// A fresh key of founder `n` for a call.
pub fn fresh(n: u8, call: &Call) -> SecretKey {
    let text = [&[n][..], &call.next.0.to_le_bytes(), &call.assemble.0].concat();
    SecretKey::from_seed(Digest::of(Domain::Audit, &text).0)
}

/// Votes of all four over a header.
pub fn certify_by(view: &View, keys: &[SecretKey], header: &Header) -> Certificate {
    certify_with(view, keys, header.height, header.digest())
}

impl Builder {
    pub fn new(genesis: &Genesis) -> Self {
        let header = genesis.header();
        Self {
            steps: Vec::new(),
            view: genesis.view().expect("founders make a view"),
            keys: [0, 1, 2, 3].map(consensus),
            opened: BlockRef {
                height: header.height,
                digest: header.digest(),
            },
        }
    }

    /// The chain of `views` views after view 0.
    pub fn rotated(genesis: &Genesis, views: u64) -> Self {
        let mut builder = Self::new(genesis);
        (0..views).for_each(|_| builder.step());
        builder
    }

    pub fn call(&self) -> Call {
        Call {
            next: self.view.id().next(),
            assemble: fill(self.view.id().0.to_le_bytes()[0]),
        }
    }

    /// The next reconfiguration, in which all but the last founder have fresh keys, who has one in
    /// every second view.
    pub fn body(&self) -> (Reconfiguration, [SecretKey; 4]) {
        let (call, chain) = (self.call(), *self.view.chain());
        let mut keys = [0, 1, 2, 3].map(|n| fresh(n, &call));
        let carries = |n: u8| n == 3 && call.next.0.is_multiple_of(2);
        let listed = (0..4).map(|n| Listed {
            identity: identity(n).public(),
            name: format!("member-{n}"),
            address: format!("127.0.0.1:710{n}"),
            weight: 1,
            admitted: first_key(&chain, n),
        });
        let seats = (0..4).map(|n| {
            let made = &keys[usize::from(n)];
            let proof = KeyProof::make(&chain, call.next, &call.assemble, &identity(n), made);
            NextSeat {
                member: MemberId::of(&identity(n).public()),
                fresh: (!carries(n)).then_some(proof),
            }
        });
        let body = Reconfiguration {
            next: call.next,
            assemble: (self.opened.height.next(), call.assemble),
            members: listed.collect(),
            seats: seats.collect(),
            threshold: None,
        };
        if carries(3) {
            keys[3] = consensus(3);
        }
        (body, keys)
    }

    /// A block of the newest view.
    pub fn header(&self, body: Digest) -> Header {
        Header {
            height: self.opened.height.plus(10),
            view: self.view.id(),
            body,
            reconfiguration: self.opened,
            ..header(*self.view.chain())
        }
    }

    /// A step over `body`, certified by all who vote now.
    pub fn over(&self, body: Reconfiguration, change: impl FnOnce(&mut Header)) -> Step {
        let mut header = self.header(body.root());
        change(&mut header);
        Step {
            certificate: certify_by(&self.view, &self.keys, &header),
            header,
            body,
        }
    }

    /// A certified block of the newest view, so far above the one that opened it.
    pub fn block(&self, above: u64, body: Digest, checkpoint: BlockRef) -> (Header, Certificate) {
        let mut header = self.header(body);
        header.height = self.opened.height.plus(above);
        header.checkpoint = checkpoint;
        let certificate = certify_by(&self.view, &self.keys, &header);
        (header, certificate)
    }

    pub fn step(&mut self) {
        self.step_with(|_| {});
    }

    /// The next step, whose block is changed before it is certified.
    pub fn step_with(&mut self, change: impl FnOnce(&mut Header)) {
        let (body, keys) = self.body();
        let step = self.over(body, change);
        self.opened = BlockRef {
            height: step.header.height,
            digest: step.header.digest(),
        };
        let BlockRef { height, digest } = self.opened;
        let view = step
            .body
            .view(self.view.chain(), Opening { height, digest });
        self.view = view.expect("four seats");
        self.keys = keys;
        self.steps.push(step);
    }

    /// A proof of the state in the newest view.
    pub fn proof(&self, genesis: &Genesis) -> StateProof {
        let header = self.header(fill(0x92));
        StateProof {
            certificate: certify_by(&self.view, &self.keys, &header),
            header,
            views: self.steps.clone(),
            ..state_proof(genesis)
        }
    }
}
