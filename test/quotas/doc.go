// Package quotas tests volumes and quotas with real processes and mounts, through the commands and
// system calls that users have.
package quotas
