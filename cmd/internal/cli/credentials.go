package cli

// CredentialsUsage describes the --credentials flag of every program.
const CredentialsUsage = "`directory` with the credentials for a secure cluster, or none for an open one; " +
	"by default ~/.config/distrifs/credentials and /etc/distrifs/credentials are searched"
