// Package dirprefetch decides which directory entries the client reads before they are asked for.
//
// The planner turns events (a lookup missed, a directory is listed, an entry was removed) into
// ReadDir requests. It does no I/O and sees the metadata cache only through Cache. The Prefetcher
// sends the requests. The planner recognizes these access patterns:
//
//   - Stat-ahead. After the second lookup miss in a directory, its entries are read with their
//     attributes, in batches that double with each further miss. If the directory is leased
//     exclusively, so are the entries, which lets the client rename and remove them locally.
//   - Tree walk (find, grep -r, git status). After the second subdirectory of a cached listing is
//     read, the following ones are listed in the same request, and soon their descendants too. Once
//     the walk has looked up entries that another client held, its listings recall such leases.
//   - Sweep (chown -R, chmod -R). After the attributes of four inodes were changed, the following
//     entries of the tree are requested exclusively, so that their changes are written back.
//   - Tree removal (rm -r). After three directories in quick succession were modified, the next are
//     requested exclusively, together with their entries.
//   - Long listing. While the caller processes one page, the next is fetched.
//
// Prefetching never affects correctness. Replies go through the metadata cache and its leases. The
// only data held here are the next pages of long listings; such a page is used only if the
// directory's version is unchanged, and its attributes are taken from the cache again.
//
// The planner's mutex is held while it calls Cache, which must not call back. The mutex of the page
// buffer is a leaf. Methods that take a context block on the master.
package dirprefetch
