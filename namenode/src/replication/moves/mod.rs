//! Jobs that move healthy replicas: to their storage class, and to emptier datanodes.

pub mod aging;
pub mod balancer;
pub mod class_moves;
