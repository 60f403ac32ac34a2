job: wide
steps:
  a: { matrix: { i: "${{ 10000 }}" }, run: x }
  b: { matrix: { i: "${{ 10000 }}" }, run: x }
