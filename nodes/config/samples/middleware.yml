# Middleware: downloads through a content delivery network or a redirect.
version: 0.1
storage:
  s3: {bucket: images, region: eu-central-1, rootdirectory: /registry}
middleware:
  storage:
    - name: cloudfront
      options:
        baseurl: https://cdn.example/
        privatekey: /secrets/cloudfront.pem
        keypairid: K1
        duration: 20m
        ipfilteredby: awsregion
        awsregion: eu-central-1, eu-west-1
        updatefrequency: 12h
        iprangesurl: https://ranges.example/ip.json
    - name: redirect
      disabled: true
      options:
        baseurl: https://downloads.example/
    - name: rewrite
      options:
        scheme: https
        host: downloads.example
        trimpathprefix: /registry
