# The scenario of the README's chart, for `ringside loadtest --sql` on a new demo. To renew the chart from that report:
#   scripts/chart report.html >docs/join-and-kill.svg
events:
  - { at: 50s, do: cache add spare }
  - { at: 70s, do: kill c2 }
