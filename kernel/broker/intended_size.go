package broker

import (
	"context"

	"github.com/trivium-mq/trivium/metasvc/cluster"
)

// IntendedSize returns the number of members to which an operator has shrunk the cluster, or 0; see cluster.IntendedSize.
func (b *Broker) IntendedSize() int { return cluster.IntendedSize(b.View.State()) }

// SetIntendedSize commits a new IntendedSize. It fails at once, with the error of Ready, if the node cannot serve clients.
func (b *Broker) SetIntendedSize(ctx context.Context, size int) error {
	if err := b.Ready(); err != nil {
		return err
	}
	_, err := b.Controller.Do(ctx, cluster.SetIntendedSize(size))
	return err
}
