// Command pause holds a pod's namespaces in the Kubernetes test, until it is told to stop.
package main
