package broker

import "github.com/trivium-mq/trivium/kernel/control/users"

// Each node of a cluster has its own copy of the administrator's password in its configuration, and the copies may be
// out of date. If every start applied one, a restart would undo a reset that was made elsewhere. A node with peers
// therefore replaces the stored password only if its settings differ from those of its last start. It records them
// after the commit, so that a start which ends without a quorum does not lose the change.

// administrator returns the administrator for this start, and whether the node has yet to record its settings.
func (b *Broker) administrator() (admin users.Admin, unrecorded bool) {
	admin = b.cfg.Admin
	if b.Node.Cluster == nil {
		return admin, false
	}

	hash, found, err := b.Node.AdminRecord().Read()
	if err != nil {
		b.log.Warn().Err(err).Msg("failed to read the administrator settings of the last start; they count as unchanged")
	}

	changed := found && !admin.MatchesHash(hash)
	justPromoted := !found && b.Node.Identity.PromotedFrom != "" // clients must be able to log in as before the switch
	admin.KeepPassword = justPromoted || (!changed && !b.Node.StartedAlone())
	return admin, changed || !found
}

// recordAdministrator records the settings for the next start. Call it once the catalog has committed them.
func (b *Broker) recordAdministrator() {
	hash, err := b.cfg.Admin.Hash()
	if err == nil {
		err = b.Node.AdminRecord().Write(hash)
	}
	if err != nil {
		b.log.Warn().Err(err).Msg("failed to record the administrator settings; the next start may repeat or miss a change of the password")
	}
}
