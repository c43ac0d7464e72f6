package cluster

import (
	"strconv"

	"github.com/trivium-mq/trivium/metasvc/catalog"
)

// intendedSizeKey is the catalog value that holds IntendedSize, in decimal.
const intendedSizeKey = "intended_size"

// IntendedSize returns the number of members to which an operator has shrunk the cluster, or 0 if there is none. It
// takes the place of the length of cluster.join, which running nodes do not read again. A join and a restore clear it.
func IntendedSize(state *catalog.State) int {
	value, _ := state.Value(intendedSizeKey)
	size, _ := strconv.Atoi(string(value)) // a missing value gives 0
	return size
}

// SetIntendedSize returns the operation that sets IntendedSize.
func SetIntendedSize(size int) catalog.Op {
	return catalog.PutValue{Key: intendedSizeKey, Value: []byte(strconv.Itoa(size))}
}

// ClearIntendedSize returns the operation that makes IntendedSize 0.
func ClearIntendedSize() catalog.Op { return catalog.PutValue{Key: intendedSizeKey} }
