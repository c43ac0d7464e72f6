// Package mqtt checks what MQTT clients see while the nodes of a cluster fail.
package mqtt
