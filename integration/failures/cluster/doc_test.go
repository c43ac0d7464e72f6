// Package cluster injects process, disk and network faults into a three-node cluster and
// checks the delivery guarantees of all protocols. Its folders have the tests of single subjects.
package cluster
