// Package trash implements 'distrifs trash'.
package trash
