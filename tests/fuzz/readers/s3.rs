//! The body of an answer from S3: a listing or an error.

pub fn feed(data: &[u8]) {
    if let Some(error) = orch::restic::read_s3_answer(data).1 {
        assert!(error.chars().count() < 500 && !error.contains(char::is_control), "{error:?}");
    }
}
