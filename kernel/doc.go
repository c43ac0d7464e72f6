// Package kernel defines the broker's core types, typed errors and the interfaces
// between the kernel and the protocol adapters.
//
// Routing is in kernel/routing, replicated data in kernel/store, and the API for adapters
// in kernel/broker. Each adapter has one table that maps kernel errors to its protocol's
// codes.
package kernel
