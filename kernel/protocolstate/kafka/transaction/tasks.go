package transaction

import "github.com/trivium-mq/trivium/kernel/datagroup/leader"

// The background tasks of a coordinator.
var (
	loadTask   = leader.RetriedTask("transactions", "Transactional IDs cannot be read")
	updateTask = leader.RetriedTask("transactions", "Transactional IDs cannot be updated")
	endTask    = leader.RetriedTask("transactions", "Transactions cannot be ended")
)
