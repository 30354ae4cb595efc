// Package policies tests storage policies with real processes and mounts, through the commands that
// an operator uses: erasure coding, racks and labels.
package policies
