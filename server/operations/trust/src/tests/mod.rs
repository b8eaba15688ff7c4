//! Tests of the certificate lifecycle as a whole, on a simulated clock and without a running member.

mod access_model;
mod ten_years;
