// Package web tests what operators use to watch a cluster: the web page in Chromium, and the
// reporting commands. -screenshots DIR keeps pictures of the page.
package web
