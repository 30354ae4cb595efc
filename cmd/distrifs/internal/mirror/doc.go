// Package mirror implements 'distrifs mirror' on top of internal/tools/mirror.
package mirror
