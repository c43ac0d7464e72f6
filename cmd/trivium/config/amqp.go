package config

import "time"

// AMQP configures the AMQP 0-9-1 listeners.
type AMQP struct {
	Listen         Address       `key:"listen" default:"localhost:5672" flag:"amqp" about:"AMQP listen address (''host:port'' or off)"`
	TLSListen      Address       `key:"tls_listen" default:"off" about:"AMQP over TLS listen address (''host:port'' or off), usually port 5671"`
	ProxyProtocol  string        `key:"proxy_protocol" default:"off" choice:"off|optional|required" about:"whether AMQP connections start with a PROXY protocol header"`
	ClientAuth     string        `key:"client_auth" choice:"|off|request|require" about:"client certificate policy for AMQP over TLS; empty uses tls.client_auth"`
	MaxConnections int           `key:"max_connections" default:"0" min:"0" max:"10000000" about:"maximum open AMQP connections; 0 = only connections.max applies"`
	Product        string        `key:"product" default:"Trivium" about:"product name in AMQP's server properties and STOMP's server header; set it to RabbitMQ for clients that require that name"`
	Heartbeat      time.Duration `key:"heartbeat" default:"60s" min:"1s" max:"18h" about:"heartbeat timeout proposed to AMQP clients, in whole seconds"`
	FrameMax       Bytes         `key:"frame_max" advanced:"true" default:"128KiB" min:"8KiB" max:"16MiB" about:"maximum AMQP frame size"`
	ChannelMax     int           `key:"channel_max" advanced:"true" default:"2047" min:"1" max:"65535" about:"maximum channels per AMQP connection"`
	BlockedBuffer  Bytes         `key:"blocked_buffer" advanced:"true" default:"4MiB" min:"64KiB" about:"size of publishes buffered per AMQP or STOMP connection while an alarm blocks publishing"`
}

func (a *AMQP) check(p *problems) {
	wholeSeconds(p, "amqp.heartbeat", a.Heartbeat)
}
