//! Lets tests put a state together without the transitions that lead to it.

use super::*;
use crate::model::target::LaunchConfig;

macro_rules! editable {
    ($Type:ty { $($method:ident => $field:ident: $Field:ty,)+ }) => {
        #[expect(missing_docs, reason = "each names its field")]
        impl $Type {
            $(pub fn $method(&mut self) -> &mut $Field { &mut self.$field })+
        }
    };
}

editable!(Slot {
    edit_generation => generation: PodGeneration,
    edit_placement => placement: Option<Placement>,
    edit_deployed => deployed: bool,
    edit_down_since => down_since: Option<Timestamp>,
    edit_membership => membership: Membership,
    edit_superseded => superseded: BTreeSet<SupersededIdentity>,
    edit_reached => reached: Option<Reached>,
    edit_launch => launch: Option<Launch>,
    edit_failures => failures: Failures,
    edit_launch_config => launch_config: Option<LaunchConfig>,
    edit_restart => restart: Option<RestartRequest>,
    edit_paused => paused: Option<Paused>,
    edit_replacement => replacement: Replacement,
    edit_update => update: Update,
    edit_update_failure => update_failure: Option<UpdateFailure>,
});

impl Slot {
    /// What is noted of its reservation. It panics without one.
    pub fn edit_notes(&mut self) -> &mut PlaceNotes {
        &mut self
            .placement
            .as_mut()
            .expect("the slot has a reservation")
            .notes
    }

    /// Lets the member leave by this method, unless it has a successor already.
    pub fn choose_method(&mut self, method: ReplaceMethod) {
        self.apply_replacement(ReplaceInput::Choose(method));
    }
}

impl FromIterator<(SlotName, Slot)> for Slots {
    fn from_iter<All: IntoIterator<Item = (SlotName, Slot)>>(all: All) -> Self {
        let mut slots = Slots::default();
        for (name, slot) in all {
            slots.insert(name.pod(), slot);
        }
        slots
    }
}

/// The fields with which tests begin a slot.
#[derive(Default)]
#[expect(missing_docs, reason = "each is the field of `Slot`")]
pub struct SlotFields {
    pub generation: PodGeneration,
    pub placement: Option<Placement>,
    pub deployed: bool,
    pub membership: Membership,
    pub launch: Option<Launch>,
    pub launch_config: Option<LaunchConfig>,
}

impl SlotFields {
    /// A slot that belongs to no pod until it is inserted.
    pub fn into_slot(self) -> Slot {
        let SlotFields {
            generation,
            placement,
            deployed,
            membership,
            launch,
            launch_config,
        } = self;
        Slot {
            generation,
            placement,
            deployed,
            membership,
            launch,
            launch_config,
            ..Slot::default()
        }
    }
}
