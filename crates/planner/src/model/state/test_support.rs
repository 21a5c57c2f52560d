//! Lets tests put a state together without the transitions that lead to it.

use super::*;

macro_rules! editable {
    ($Type:ty { $($method:ident => $field:ident: $Field:ty,)+ }) => {
        #[expect(missing_docs, reason = "each names its field")]
        impl $Type {
            $(pub fn $method(&mut self) -> &mut $Field { &mut self.$field })+
        }
    };
}

editable!(Slot {
    edit_update => update: Update,
    edit_update_failure => update_failure: Option<UpdateFailure>,
});
