//! The table of updates whose previews are compared with their real rollouts. Each block of 1,000
//! seeds, counted from 0, covers every row.

use etcd_config::DeployStrategy;
use etcd_launch::TlsStage;
use etcd_planner::Target;

use super::updates::{
    Change, OPTIONS_WITH_TRIAL, OPTIONS_WITHOUT_TRIAL, RESOURCES, Resize, TOO_MANY_STEPS,
};

/// Of every 1,000 seeds, half change a pair of options, a quarter change one option, and a quarter
/// cancel an update.
const PAIR_SEEDS: usize = 500;
const OTHER_SEEDS: usize = 250;

/// One seed cancels an update at every `STAGE_STRIDE`-th stage of its progress. Other seeds of the
/// same update cover the stages in between.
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
const RESTART: Edit = Edit::Set(OPTIONS_WITH_TRIAL[1].0, OPTIONS_WITH_TRIAL[1].1);
const PATCH_RELEASE: Edit = Edit::Set(OPTIONS_WITH_TRIAL[12].0, OPTIONS_WITH_TRIAL[12].1);
const PEER_PORT: Edit = Edit::Resize(RESOURCES[0].0, RESOURCES[0].1, 1);
const MEMORY: Edit = Edit::Resize(RESOURCES[4].0, RESOURCES[4].1, 1);
const CANARY: Edit = Edit::Set("service.update_strategy", |target| {
    target.update_strategy = DeployStrategy::SerialCanary;
});
const NO_HOST_CONSTRAINT: Edit = Edit::Set("a constraint for no host", |target| {
    target.placement = "hostname:LIKE:nosuchhost.*".parse().unwrap();
});
const TWO_HOSTS_CONSTRAINT: Edit = Edit::Set("a constraint for two hosts", |target| {
    target.placement = "hostname:LIKE:10.0.0.[01]".parse().unwrap();
});

/// The updates that are cancelled midway: one for each way in which an update can change members.
const CANCELLED_UPDATES: [&[Edit]; 10] = [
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

/// Returns a valid edit for every option that changes members.
fn option_edits() -> Vec<Edit> {
    // Skip the last row of `OPTIONS_WITH_TRIAL`, which already changes two options.
    let settings = OPTIONS_WITH_TRIAL[..OPTIONS_WITH_TRIAL.len() - 1]
        .iter()
        .chain(&OPTIONS_WITHOUT_TRIAL);
    let settings = settings.map(|(name, change)| Edit::Set(name, *change));
    // The step counts are chosen so that no two ports end up equal.
    let resources = RESOURCES.iter().enumerate().map(|(row, (name, resize))| {
        Edit::Resize(name, *resize, if row == 0 { 1 } else { 2 })
    });
    let counts = [Edit::Grow, Edit::Shrink];
    settings.chain(resources).chain(counts).collect()
}

fn edit_pairs() -> Vec<Vec<Edit>> {
    let options = option_edits();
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

/// Returns the updates other than pairs: each option alone, changes that fit on no agent, and a few
/// combinations that must run with every cluster size.
fn other_updates() -> Vec<Vec<Edit>> {
    // The `node.disk_type` rows ignore the step count, so they cannot be made too large.
    let too_large = RESOURCES
        .iter()
        .filter(|(name, _)| *name != "node.disk_type");
    let mut rows: Vec<Vec<Edit>> = too_large
        .map(|(name, resize)| vec![Edit::Resize(name, *resize, TOO_MANY_STEPS)])
        .collect();
    rows.extend(option_edits().into_iter().map(|option| vec![option]));
    rows.extend([
        vec![NO_HOST_CONSTRAINT],
        vec![TWO_HOSTS_CONSTRAINT, Edit::Grow],
        vec![Edit::Grow, TLS],
        vec![Edit::Grow, PATCH_RELEASE],
        vec![Edit::Shrink, TLS],
        vec![PEER_PORT, PATCH_RELEASE],
        vec![CANARY, RESTART],
    ]);
    rows
}

/// The cluster size and the update that one seed tests.
pub(crate) struct Case {
    pub(crate) members: u16,
    pub(crate) spare_agents: usize,
    edits: Vec<Edit>,
    /// The first stage at which the update is cancelled, or `None` if it runs to its end.
    pub(super) cancel_at: Option<usize>,
}

impl Case {
    pub(crate) fn from_seed(seed: u64) -> Self {
        let seed = usize::try_from(seed).unwrap();
        let (seed_block, seed) = (seed / 1000, seed % 1000);
        // 37 is coprime to the number of slots, so even a few seeds are spread over the whole
        // table, and no row is skipped.
        let spread = |index: usize, slots: usize| index * 37 % slots;
        let (edits, size_index, cancel_at) = match seed % 4 {
            0 | 1 => {
                let (pairs, slot) =
                    (edit_pairs(), spread(seed / 4 * 2 + seed % 4, PAIR_SEEDS));
                assert!(pairs.len() <= PAIR_SEEDS);
                (pairs[slot % pairs.len()].clone(), slot, None)
            }
            2 => {
                let (rows, slot) = (other_updates(), spread(seed / 4, OTHER_SEEDS));
                (rows[slot % rows.len()].clone(), slot / rows.len(), None)
            }
            _ => {
                let slot = spread(seed / 4, OTHER_SEEDS);
                let (row, rest) = (
                    slot % CANCELLED_UPDATES.len(),
                    slot / CANCELLED_UPDATES.len(),
                );
                (
                    CANCELLED_UPDATES[row].to_vec(),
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
        let (members, spare_agents) = sizes[(size_index + seed_block) % sizes.len()];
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
