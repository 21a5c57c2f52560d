//! The updates whose previews are compared with their rollouts. Any 1,000 seeds in a row from 0 have every row.

use etcd_config::DeployStrategy;
use etcd_launch::TlsStage;
use etcd_planner::Target;

use super::updates::{Change, RESOURCES, Resize, TOO_MANY_STEPS, TRIED, UNTRIED};

/// Of 1,000 seeds, half have a pair of options, a quarter one option, and a quarter a cancel.
const PAIR_SEEDS: usize = 500;
const OTHER_SEEDS: usize = 250;

/// One seed cancels an update at every so many stages, and the next seeds of that update at the stages between.
pub(super) const STAGE_STRIDE: usize = 12;

/// A change of one option.
#[derive(Clone, Copy)]
enum Edit {
    Set(&'static str, Change),
    Resize(&'static str, Resize, u16),
    Grow,
    Shrink,
}

const TLS: Edit = Edit::Set("etcd.tls_enabled", |target| target.tls = TlsStage::On);
const RESTART: Edit = Edit::Set(TRIED[1].0, TRIED[1].1);
const PATCH_RELEASE: Edit = Edit::Set(TRIED[12].0, TRIED[12].1);
const PEER_PORT: Edit = Edit::Resize(RESOURCES[0].0, RESOURCES[0].1, 1);
const MEMORY: Edit = Edit::Resize(RESOURCES[4].0, RESOURCES[4].1, 1);
const CANARY: Edit = Edit::Set("service.update_strategy", |target| {
    target.update_strategy = DeployStrategy::SerialCanary;
});
const NO_HOST: Edit = Edit::Set("a constraint for no host", |target| {
    target.placement = "hostname:LIKE:nosuchhost.*".parse().unwrap();
});
const TWO_HOSTS: Edit = Edit::Set("a constraint for two hosts", |target| {
    target.placement = "hostname:LIKE:10.0.0.[01]".parse().unwrap();
});

/// One update for each way in which members change.
const CANCELLED: [&[Edit]; 10] = [
    &[RESTART],
    &[MEMORY],
    &[PEER_PORT],
    &[TLS],
    &[PATCH_RELEASE],
    &[Edit::Grow],
    &[Edit::Shrink],
    &[Edit::Grow, RESTART],
    &[Edit::Shrink, RESTART],
    &[CANARY, RESTART],
];

/// Every option that changes members, with a value that works.
fn options() -> Vec<Edit> {
    // The last row of `TRIED` is a pair already.
    let settings = TRIED[..TRIED.len() - 1].iter().chain(&UNTRIED);
    let settings = settings.map(|(name, change)| Edit::Set(name, *change));
    // With these steps, no two ports become equal.
    let resources = RESOURCES.iter().enumerate().map(|(row, (name, resize))| {
        Edit::Resize(name, *resize, if row == 0 { 1 } else { 2 })
    });
    let counts = [Edit::Grow, Edit::Shrink];
    settings.chain(resources).chain(counts).collect()
}

fn pairs() -> Vec<Vec<Edit>> {
    let options = options();
    let mut pairs = Vec::new();
    for (row, first) in options.iter().enumerate() {
        pairs.extend(
            options[row + 1..]
                .iter()
                .map(|second| vec![*first, *second]),
        );
    }
    pairs
}

/// Each option alone, what fits no agent, and combinations that need every size of the cluster.
fn singles() -> Vec<Vec<Edit>> {
    // The rows of the disk types ignore their steps.
    let too_large = RESOURCES
        .iter()
        .filter(|(name, _)| *name != "node.disk_type");
    let mut rows: Vec<Vec<Edit>> = too_large
        .map(|(name, resize)| vec![Edit::Resize(name, *resize, TOO_MANY_STEPS)])
        .collect();
    rows.extend(options().into_iter().map(|option| vec![option]));
    rows.extend([
        vec![NO_HOST],
        vec![TWO_HOSTS, Edit::Grow],
        vec![Edit::Grow, TLS],
        vec![Edit::Grow, PATCH_RELEASE],
        vec![Edit::Shrink, TLS],
        vec![PEER_PORT, PATCH_RELEASE],
        vec![CANARY, RESTART],
    ]);
    rows
}

/// What one seed does.
pub(crate) struct Case {
    pub(crate) members: u16,
    pub(crate) spare_agents: usize,
    edits: Vec<Edit>,
    /// The first stage at which the update is cancelled, if it is.
    pub(super) cancel_at: Option<usize>,
}

impl Case {
    pub(crate) fn of(seed: u64) -> Self {
        let seed = usize::try_from(seed).unwrap();
        let (lap, seed) = (seed / 1000, seed % 1000);
        // A factor without a common divisor spreads a few seeds over the table, and skips no row.
        let spread = |index: usize, slots: usize| index * 37 % slots;
        let (edits, size, cancel_at) = match seed % 4 {
            0 | 1 => {
                let (pairs, slot) =
                    (pairs(), spread(seed / 4 * 2 + seed % 4, PAIR_SEEDS));
                assert!(pairs.len() <= PAIR_SEEDS);
                (pairs[slot % pairs.len()].clone(), slot, None)
            }
            2 => {
                let (rows, slot) = (singles(), spread(seed / 4, OTHER_SEEDS));
                (rows[slot % rows.len()].clone(), slot / rows.len(), None)
            }
            _ => {
                let slot = spread(seed / 4, OTHER_SEEDS);
                let (row, rest) = (slot % CANCELLED.len(), slot / CANCELLED.len());
                (
                    CANCELLED[row].to_vec(),
                    rest / STAGE_STRIDE,
                    Some(rest % STAGE_STRIDE),
                )
            }
        };
        let shrinks = edits.iter().any(|edit| matches!(edit, Edit::Shrink));
        let grows = edits.iter().any(|edit| matches!(edit, Edit::Grow));
        let sizes = if shrinks {
            [(3, 1), (5, 0), (3, 0), (5, 1)]
        } else {
            [(3, 1), (1, 1), (3, 0), (5, 1)]
        };
        let (members, spare_agents) = sizes[(size + lap) % sizes.len()];
        Case {
            members,
            spare_agents: spare_agents + if grows { 2 } else { 0 },
            edits,
            cancel_at,
        }
    }

    pub(super) fn apply_to(&self, target: &mut Target) {
        for edit in &self.edits {
            match edit {
                Edit::Set(_, change) => change(target),
                Edit::Resize(_, resize, steps) => resize(target, *steps),
                Edit::Grow => target.members += 2,
                Edit::Shrink => target.members -= 2,
            }
        }
    }

    pub(super) fn name(&self) -> String {
        let names = self.edits.iter().map(|edit| match edit {
            Edit::Set(name, _) | Edit::Resize(name, ..) => name,
            Edit::Grow => "growth",
            Edit::Shrink => "scale-in",
        });
        let names: Vec<&str> = names.collect();
        format!("{names:?} on {}+{} agents", self.members, self.spare_agents)
    }
}
