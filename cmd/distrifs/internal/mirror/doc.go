// Package mirror implements 'distrifs mirror' on top of internal/mirror.
package mirror
