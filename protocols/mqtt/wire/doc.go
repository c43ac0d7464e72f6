// Package wire is Trivium's codec for MQTT 3.1, 3.1.1 and 5.0.
//
// Mochi's packets package decodes CONNECT, SUBSCRIBE and UNSUBSCRIBE, and encodes CONNACK and DISCONNECT. Every length,
// property, reserved bit and string is checked before it decodes, because it panics or is silent on some malformed
// input. All other packets are handled here. The frequent ones (PUBLISH and the four acknowledgements) are read in
// place and written without allocation.
//
// Only Reader does I/O. The client side of the protocol is in package wiretest.
package wire
