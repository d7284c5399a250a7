# A configuration that joins another Service than that of the chart.
admin: { listen: "0.0.0.0:6381" }
gossip: { join: ["other:7946"] }
