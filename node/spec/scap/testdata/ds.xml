<?xml version="1.0" encoding="UTF-8"?>
<!-- Tests replace the directory of the file "secret". The profile "foreign" is for another platform. -->
<ds:data-stream-collection xmlns:ds="http://scap.nist.gov/schema/scap/source/1.2" xmlns:xlink="http://www.w3.org/1999/xlink" xmlns:cat="urn:oasis:names:tc:entity:xmlns:xml:catalog" id="scap_test_collection_a" schematron-version="1.3">
  <ds:data-stream id="scap_test_datastream_a" scap-version="1.3" use-case="OTHER">
    <ds:checklists>
      <ds:component-ref id="scap_test_cref_xccdf" xlink:href="#scap_test_comp_xccdf"><cat:catalog><cat:uri name="oval.xml" uri="#scap_test_cref_oval"/></cat:catalog></ds:component-ref>
    </ds:checklists>
    <ds:checks><ds:component-ref id="scap_test_cref_oval" xlink:href="#scap_test_comp_oval"/></ds:checks>
  </ds:data-stream>
  <ds:component id="scap_test_comp_xccdf" timestamp="2026-01-01T00:00:00">
    <Benchmark xmlns="http://checklists.nist.gov/xccdf/1.2" id="xccdf_test_benchmark_a" resolved="1">
      <status>draft</status>
      <version>1.5</version>
      <Profile id="xccdf_test_profile_Base"><title>Base</title></Profile>
      <Profile id="xccdf_test_profile_foreign">
        <title>Foreign</title>
        <select idref="xccdf_test_group_local" selected="false"/>
        <select idref="xccdf_test_group_foreign" selected="true"/>
      </Profile>
      <Group id="xccdf_test_group_local">
        <Rule id="xccdf_test_rule_exists" severity="low">
          <title>The file exists</title>
          <check system="http://oval.mitre.org/XMLSchema/oval-definitions-5"><check-content-ref href="oval.xml" name="oval:test:def:1"/></check>
        </Rule>
        <Rule id="xccdf_test_rule_private" severity="high">
          <title>The file
            is private</title>
          <check system="http://oval.mitre.org/XMLSchema/oval-definitions-5"><check-content-ref href="oval.xml" name="oval:test:def:2"/></check>
        </Rule>
        <Rule id="xccdf_test_rule_door" severity="medium"><title>The door is locked</title></Rule>
      </Group>
      <Group id="xccdf_test_group_foreign" selected="false"><Rule id="xccdf_test_rule_foreign"><title>Foreign</title><platform idref="cpe:/o:example:none"/></Rule></Group>
    </Benchmark>
  </ds:component>
  <ds:component id="scap_test_comp_oval" timestamp="2026-01-01T00:00:00">
    <oval_definitions xmlns="http://oval.mitre.org/XMLSchema/oval-definitions-5" xmlns:oval="http://oval.mitre.org/XMLSchema/oval-common-5" xmlns:unix="http://oval.mitre.org/XMLSchema/oval-definitions-5#unix">
      <generator><oval:schema_version>5.11</oval:schema_version><oval:timestamp>2026-01-01T00:00:00</oval:timestamp></generator>
      <definitions>
        <definition id="oval:test:def:1" version="1" class="compliance"><metadata><title/><description/></metadata><criteria><criterion test_ref="oval:test:tst:1"/></criteria></definition>
        <definition id="oval:test:def:2" version="1" class="compliance"><metadata><title/><description/></metadata><criteria><criterion test_ref="oval:test:tst:2"/></criteria></definition>
      </definitions>
      <tests>
        <unix:file_test id="oval:test:tst:1" version="1" check="all" comment="exists"><unix:object object_ref="oval:test:obj:1"/></unix:file_test>
        <unix:file_test id="oval:test:tst:2" version="1" check="all" comment="private"><unix:object object_ref="oval:test:obj:1"/><unix:state state_ref="oval:test:ste:1"/></unix:file_test>
      </tests>
      <objects><unix:file_object id="oval:test:obj:1" version="1"><unix:filepath>@DIR@/secret</unix:filepath></unix:file_object></objects>
      <states><unix:file_state id="oval:test:ste:1" version="1"><unix:oread datatype="boolean">false</unix:oread></unix:file_state></states>
    </oval_definitions>
  </ds:component>
</ds:data-stream-collection>
