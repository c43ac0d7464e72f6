// Package disks checks a cluster whose disks are slow, failing or damaged.
package disks
