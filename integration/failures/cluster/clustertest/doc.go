// Package clustertest has what the cluster tests share: a cluster fixture, a workload that records its history,
// the faults to inject, and clients.
package clustertest
