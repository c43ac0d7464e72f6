// Package retain encodes MQTT retained messages (docs/formats/retained.md) and indexes
// them by topic filter. It has no I/O and no clock.
package retain
