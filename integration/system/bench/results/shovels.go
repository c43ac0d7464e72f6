package results

// NoCondition is the row of the part "shovels" with which those that have a condition are compared.
const NoCondition = "No condition"

// Uplinks are the other rows of that part.
var Uplinks = []string{"MQTT", "AMQP", "Kafka"}

// The ways in which an uplink sends. They take the place of the brokers.
const (
	Backlog    = "Backlog"
	OneAtATime = "One at a time"
)
