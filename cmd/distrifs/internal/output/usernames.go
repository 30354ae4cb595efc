package output

import "github.com/distrifs/distrifs/cmd/distrifs/internal/accounts"

// UserNames prints the users and groups that this machine knows.
type UserNames struct{}

// User returns the name of a user, or else the number.
func (UserNames) User(id uint32) string { return Printable(accounts.Users.Name(id)) }

// Group returns the name of a group, or else the number.
func (UserNames) Group(id uint32) string { return Printable(accounts.Groups.Name(id)) }
