groups:
- name: all
  rules:
  - record: zone:load:high
    expr: sum by (zone) (load) > 5
    labels: { source: rule }
  - alert: Chained
    expr: zone:load:high
    for: 1m
  - alert: Repeated
    expr: count_over_time(zone:load:high[170s]) == 3
  - alert: Load
    expr: load > 5
    for: 2m
    labels: { severity: warning, zone: '' }
    annotations: &texts
      summary: '{{ $labels.instance }} has {{ $value }}{{ $labels.none }} {{ $labels }}'
      host: '{{ .Labels.instance | stripPort | toUpper }} {{ stripDomain $labels.instance | title }}'
      replaced: '{{ reReplaceAll "(.*):\\d+" "<$1>" (index $labels "instance") | urlquery }}'
      loop: |
        {{ range $name, $text := $labels -}}
          {{ if eq $name "zone" "rack" }}{{ $text }}{{ else if match "^i" $name }}i{{ else }}-{{ end }}
        {{- end }}{{/* nothing */}}
      query: '{{ with printf "load{zone=%q}" $labels.zone | query }}{{ . | first | value }}{{ end }}'
  - alert: Load
    expr: load > 8
    keep_firing_for: 2m
    labels: { severity: '{{ if and (gt $value 8.5) (not false) }}page{{ end }}' }
    annotations: *texts
  - alert: Absent
    expr: absent(nothing{zone="c"})
    for: 150s
  - alert: Number
    expr: number
    annotations:
      plain: '{{ $value }} {{ printf "%.2f|%8.3g|%+09.1f|%e|%d|%%" $value $value $value $value $value }}'
      units: '{{ humanize $value }} {{ humanize1024 $value }} {{ humanizePercentage $value }}'
      times: '{{ $v := .Value }}{{ humanizeDuration $v }} {{ humanizeTimestamp 1700000000.5 }}'
