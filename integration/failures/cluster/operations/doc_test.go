// Package operations checks how a cluster is formed, inspected, grown, split and upgraded.
package operations
