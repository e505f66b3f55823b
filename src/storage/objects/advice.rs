//! The advice for those refusals of a cloud store that an erasure or a caller must recognise.

pub(super) const RIGHTS: &str = "the key needs permission to list, read and write objects; \
    docs/operate/archive.md lists the permissions for each store";
pub(super) const DELETION: &str = "an erasure needs permission to delete objects (s3:DeleteObject \
    in S3, `d` in Azure, storage.objects.delete in Google Cloud), and no lock may forbid it";
pub(super) const NO_BUCKET: &str =
    "check the address, or create the bucket or container; archive only creates objects";
pub(super) const LOCKED: &str = "the object is locked, but the archive's newest blocks must be \
    replaceable; docs/operate/archive.md lists the locks that work with archives";
pub(super) const PLAIN: &str =
    "the store must support conditional writes; see docs/operate/archive.md";
