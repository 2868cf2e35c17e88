//! Clients that misbehave or overload a node.

pub(crate) mod addresses;
pub(crate) mod expressions;
pub(crate) mod floods;
pub(crate) mod hostile;
pub(crate) mod isolation;
pub(crate) mod limits;
pub(crate) mod quotas;
pub(crate) mod timing;
